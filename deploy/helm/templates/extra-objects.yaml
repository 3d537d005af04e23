# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- range .Values.extraObjects }}
---
{{ tpl (include "deucalion.text" .) $ }}
{{- end }}
