// Package image keeps container images on a node: it imports them from tar
// archives, pulls them from registries, and unpacks their layers into
// directories that serve as they are as lower directories of an overlay.
//
// The store's directory:
//
//	blobs/sha256/HEX    indexes, manifests and configurations, by digest
//	layers/HEX/         an unpacked layer, by the digest of its plain tar
//	recipes/HEX         how to rebuild that tar for another node
//	refs.json           the table of references, replaced atomically
//	downloads/KEY/      what an interrupted pull has received, for its next attempt
//	tmp/                staging; nothing in it is ever used by a container
//	*.tar               archives to be imported, put there by an administrator
//
// Everything is staged, verified and flushed first and renamed into place
// afterwards, the table of references last. So a refused or interrupted import
// changes nothing, and whatever the table names is complete.
package image

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/agent/image/internal/distribution"
)

var (
	// ErrNotPresent is returned when an image is not in the store and may not
	// be pulled.
	ErrNotPresent = errors.New("image is not present")
	// ErrNotYours is returned when an image is in the store, but was pulled with
	// the credentials of other namespaces and may not be pulled with the pod's.
	ErrNotYours = fmt.Errorf("%w for pods of this namespace: it was pulled with another namespace's credentials", ErrNotPresent)
	// ErrRefused is part of the error when the registry has responded that it lacks the image, or
	// that the credentials do not suffice.
	ErrRefused = errors.New("the registry refuses the image")
	// ErrRateLimited is part of the error when the registry has asked the node to come back later.
	ErrRateLimited = distribution.ErrCooldown
	// These are the errors of package imageformat.
	ErrInvalidReference = imageformat.ErrInvalidReference
	ErrArchive          = imageformat.ErrArchive
	ErrDigest           = imageformat.ErrDigest
)

// blame says that the archive is at fault, unless err names another cause.
func blame(err error) error {
	err = noSpace(err)
	for _, cause := range []error{ErrArchive, ErrNoSpace, ErrQuota, context.Canceled, context.DeadlineExceeded} {
		if errors.Is(err, cause) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", ErrArchive, err)
}

// noSpace turns the kernel's errors for a full disk into ErrNoSpace.
func noSpace(err error) error {
	if !errors.Is(err, ErrNoSpace) && (errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)) {
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	return err
}

// Image is an image that is complete on this node. It is a value; its slices
// are the caller's own.
type Image struct {
	// Ref is the reference that was asked for, normalised.
	Ref string
	// Digest is the manifest's digest, "sha256:HEX".
	Digest string
	// ID is the configuration's digest, "sha256:HEX".
	ID string
	// Config holds the command, environment and user the image asks for.
	Config v1.Config
	// Layers are the absolute paths of the unpacked layers, top first.
	Layers []string
	// Size is the sum of the layers' sizes as stored in the registry or
	// archive, in bytes.
	Size int64
	// Devices is how many device nodes were left out of it.
	Devices int
	// Architecture is that of the CPU for which it is built. It may be "".
	Architecture string
	// Displaced are the unused builds that have given way to it at its namespace's quota. Only Receive sets it.
	Displaced []string
}

// RepoDigest returns the reference by digest that a pod's status shows.
func (i *Image) RepoDigest() string {
	ref, err := name.ParseReference(i.Ref)
	if err != nil {
		return i.Digest
	}
	return imageformat.Familiar(ref.Context().Name()) + "@" + i.Digest
}

// Normalize returns the full form of a reference.
func Normalize(ref string) (string, error) { return imageformat.Normalize(ref) }
