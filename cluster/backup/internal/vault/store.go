// Package vault keeps restic repositories and their catalog in a backup target:
//
//	volumes/restic/NAMESPACE/CLAIM/ID/         a repository that plain restic opens with the passphrase
//	volumes/catalog/CLUSTER/NAMESPACE/CLAIM/…  one object for each snapshot that counts as a backup,
//	                                           and one with the claim's UID for each repository
//
// It serves repositories in restic's REST protocol, with the permissions that its caller chooses.
package vault

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"fmt"
	"io"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
)

// Store is a backup target: a Dir or a bucket.Bucket. Names are paths below it.
// An absent object gives fs.ErrNotExist.
type Store interface {
	fmt.Stringer
	// Walk returns all objects below a directory, with names relative to it.
	Walk(ctx context.Context, dir string) ([]bucket.Object, error)
	// Range opens length bytes at offset, or all from there if length is 0, and returns their number.
	Range(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error)
	Size(ctx context.Context, name string) (int64, error)
	// Put stores nothing unless r gives size bytes without an error. md5 may be nil.
	Put(ctx context.Context, name string, r io.Reader, size int64, md5, sha256 []byte) error
	Delete(ctx context.Context, name string) error
}

func put(ctx context.Context, s Store, name string, content []byte) error {
	weak, strong := md5.Sum(content), sha256.Sum256(content)
	request := func() error {
		return s.Put(ctx, name, bytes.NewReader(content), int64(len(content)), weak[:], strong[:])
	}
	if remote, ok := s.(*bucket.Bucket); ok {
		return remote.Retry(ctx, request)
	}
	return request()
}

func get(ctx context.Context, s Store, name string, limit int64) (content []byte, err error) {
	r, size, err := s.Range(ctx, name, 0, 0)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if size < 0 || size > limit {
		return nil, fmt.Errorf("%s/%s has %d bytes, and the limit is %d", s, name, size, limit)
	}
	content = make([]byte, size)
	if _, err := io.ReadFull(r, content); err != nil {
		return nil, fmt.Errorf("read %s/%s: %w", s, name, err)
	}
	return content, nil
}
