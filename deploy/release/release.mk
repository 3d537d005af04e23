# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The targets that build artifacts. The Makefile in the root directory includes this file.

.PHONY: image-root image release check-tag publish

# The tool runs on this machine, even if GOOS and GOARCH select another platform for the image.
LICENSES = GOOS= GOARCH= $(GO) run -C deploy/release ./checklicenses

# Assembles the files of the container image. It starts from a copy of bin/deucalion, which saves the
# link if that is up to date.
# In the image, bin/image/root is owned by root and bin/image/owned by the server's user.
image-root: $(BUILT_PAGE)
	rm -rf bin/image
	mkdir -p bin/image/owned/data bin/image/root/bin bin/image/root/etc/prometheus bin/image/root/etc/ssl/certs
	[ ! -f bin/deucalion ] || cp bin/deucalion bin/image/root/bin/
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/image/root/bin/ ./cmd/deucalion
	ln -s deucalion bin/image/root/bin/prometheus
	cp deploy/docker/prometheus.yml bin/image/root/etc/prometheus/
	cp /etc/ssl/certs/ca-certificates.crt bin/image/root/etc/ssl/certs/
	$(LICENSES) --arch="$$($(GO) env GOARCH)" --image=../../bin/image/root/licenses

# --pull selects the newest patch of Go instead of a cached one.
image: $(if $(filter prebuilt,$(TARGET)),image-root) ## build the container image deucalion:VERSION; TARGET=prebuilt compiles on the host and needs no registry
	docker build --file deploy/docker/Dockerfile --target $(or $(TARGET),release) --tag deucalion:$(BUILD_VERSION) \
	  $(if $(filter prebuilt,$(TARGET)),,--pull) \
	  --build-arg VERSION='$(BUILD_VERSION)' --build-arg REVISION='$(REVISION)' --build-arg BRANCH='$(BRANCH)' \
	  --build-arg CREATED="$$(date -u +%Y-%m-%dT%H:%M:%SZ)" .

# Releases are reproducible: they carry the date of the commit, and no user or host name.
RELEASE = cd deploy/release && $(GO) run . --version="$(BUILD_VERSION)" --revision="$(REVISION)" \
  --epoch=$(shell $(OWN_GIT) log -1 --format=%ct 2>/dev/null || echo 0)
PLATFORMS ?= linux/amd64,linux/arm64,darwin/amd64,darwin/arm64
# Where the image and the chart are published, such as ghcr.io/deucaliondb. Like VERSION, these
# variables ignore the environment.
REGISTRY :=
TAG      :=
DIST     := dist

release: $(PAGE) ## build the release artifacts of VERSION for PLATFORMS in dist/: archives, deb, rpm, image context, Helm chart
	$(RELEASE) --platforms='$(PLATFORMS)' --out='$(abspath $(DIST))' \
	  $(if $(REGISTRY),--image-repository='$(REGISTRY)/deucalion') $(RELEASE_FLAGS)

check-tag: ## check that the git tag TAG can be released from this checkout
	@deploy/release/check-tag.sh $(call option,TAG) '$(BUILD_VERSION)'

publish: ## publish dist/ to REGISTRY and as a GitHub release; the release workflow runs this
	deploy/release/publish.sh '$(DIST)' '$(BUILD_VERSION)' '$(REGISTRY)'
