// Package imageformat reads the archives, indexes, manifests and configurations of container images.
// It needs no Linux, because sheepctl for macOS and Windows uses it too.
package imageformat

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
)

var (
	// ErrInvalidReference is returned for a reference that cannot be parsed.
	ErrInvalidReference = errors.New("invalid image reference")
	// ErrArchive is returned for an archive or layer that is damaged,
	// truncated or tries to reach outside of itself.
	ErrArchive = errors.New("bad image archive")
	// ErrDigest is returned when content does not have the digest it is
	// named by.
	ErrDigest = errors.New("digest mismatch")
	// ErrPlatform is returned for an index that has no image for the architecture. It wraps ErrArchive.
	ErrPlatform = fmt.Errorf("%w: it has no variant", ErrArchive)
)

// Decoding takes up to a hundred times the memory of the text, which is why
// these are not larger. In bytes; an image with 200 layers has a manifest of 50 KB.
const (
	MaxManifest = 512 << 10
	MaxConfig   = 4 << 20
	maxMetadata = 64 << 20 // of all images in an archive
)

// Normalize returns the full form of a reference: "web" becomes
// "docker.io/library/web:latest".
func Normalize(ref string) (string, error) {
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return "", fmt.Errorf("%w %q: %w", ErrInvalidReference, ref, err)
	}
	return Familiar(parsed.Name()), nil
}

// Familiar gives Docker Hub the name that everybody writes.
func Familiar(s string) string {
	if rest, ok := strings.CutPrefix(s, "index.docker.io/"); ok {
		return "docker.io/" + rest
	}
	return s
}

// Digest returns "sha256:HEX".
func Digest(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

// CheckBlob fails when data does not have the digest.
func CheckBlob(what string, data []byte, digest string) error {
	if got := Digest(data); got != digest {
		return fmt.Errorf("%w: %s is %s, want %s", ErrDigest, what, got, digest)
	}
	return nil
}

// ParseManifest decodes an image manifest of either family.
func ParseManifest(data []byte) (*v1.Manifest, error) {
	m, err := v1.ParseManifest(bytes.NewReader(data))
	if err != nil {
		return nil, fmt.Errorf("%w: manifest: %w", ErrArchive, err)
	}
	return m, nil
}

// Config is what is used of an image's configuration. Its history can be long.
type Config struct {
	Machine string    `json:"architecture"`
	OS      string    `json:"os"`
	RootFS  v1.RootFS `json:"rootfs"`
	Config  v1.Config `json:"config"`
}

// Architecture returns the image's architecture as Go names it.
func (c *Config) Architecture() string { return goArch(c.Machine) }

// ParseConfig decodes an image's configuration.
func ParseConfig(data []byte) (*Config, error) {
	var c Config
	if err := json.Unmarshal(data, &c); err != nil {
		return nil, fmt.Errorf("%w: configuration: %w", ErrArchive, err)
	}
	return &c, nil
}

// Resolve follows indexes to the manifest for an architecture, or for this machine's CPU if that is "".
// get returns a verified manifest or index. The outermost index comes first.
func Resolve(data []byte, architecture string, get func(digest string) ([]byte, error)) (manifest []byte, indexes [][]byte, _ error) {
	for range 5 {
		index, err := v1.ParseIndexManifest(bytes.NewReader(data))
		switch {
		case err != nil:
			return nil, nil, fmt.Errorf("%w: manifest: %w", ErrArchive, err)
		case index.SchemaVersion == 1:
			return nil, nil, errors.New("the manifest has the obsolete schema 1: push the image again with a current tool")
		case index.Manifests == nil:
			return data, indexes, nil
		}
		next, ok := choosePlatform(index.Manifests, architecture)
		if !ok {
			return nil, nil, noVariant(architecture)
		}
		indexes = append(indexes, data)
		if data, err = get(next.Digest.String()); err != nil {
			return nil, nil, err
		}
	}
	return nil, nil, fmt.Errorf("%w: indexes nested too deeply", ErrArchive)
}

func noVariant(architecture string) error {
	return fmt.Errorf("%w for linux/%s that this CPU runs: build it with `--platform linux/%[2]s`", ErrPlatform, cmp.Or(architecture, runtime.GOARCH))
}
