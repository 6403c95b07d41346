package simnode

import (
	"context"

	"github.com/shepherd-project/shepherd/agent/image"
)

// images is a store that has every image.
type images struct{}

func (images) LookupFor(_, ref string) (*image.Image, error) {
	return &image.Image{Ref: ref, Digest: "sha256:1", Layers: []string{"/"}}, nil
}

func (s images) Ensure(_ context.Context, r image.Request) (*image.Image, error) {
	return s.LookupFor(r.Namespace, r.Ref)
}

func (images) ImportDir(context.Context) ([]*image.Image, error) { return nil, nil }
func (images) Sweep(context.Context) error                       { return nil }
func (images) Prune(func() ([]string, error)) (int, error)       { return 0, nil }
