package main

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestGenerated_IsUpToDate(t *testing.T) {
	t.Chdir("../..")
	generate().Check(t)
}

func TestMethods_CoverEveryService(t *testing.T) {
	protoregistry.GlobalFiles.RangeFilesByPackage("pemba.v1", func(file protoreflect.FileDescriptor) bool {
		want := 0
		if slices.Contains(serviceFiles, file) || file == pb.File_pemba_v1_bench_proto {
			want = 1
		}
		if got := file.Services().Len(); got != want {
			t.Errorf("%s has %d services, but sdktypes knows %d", file.Path(), got, want)
		}
		return true
	})
}
