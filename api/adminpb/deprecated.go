// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package adminpb

import "google.golang.org/protobuf/reflect/protoreflect"

// File_api_adminpb_matcher_proto is the descriptor of the file that declares LabelMatcher.
//
// Deprecated: Use File_api_adminpb_admin_proto, into which matcher.proto was merged.
var File_api_adminpb_matcher_proto = func() protoreflect.FileDescriptor {
	file_api_adminpb_admin_proto_init() // Variables are initialized before init functions run.
	return File_api_adminpb_admin_proto
}()
