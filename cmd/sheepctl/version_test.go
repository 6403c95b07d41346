package main

import (
	"testing"

	"k8s.io/component-base/version"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestClientVersionNeedsNoLinkerFlags(t *testing.T) {
	got, want := version.Get(), wire.ThisRelease().Kubernetes()
	if got.BuildDate = ""; got != want {
		t.Errorf("kubectl reports %#v, want %#v", got, want)
	}
}
