package bucket

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/minio/minio-go/v7"
)

// MaxWalk limits the objects of a Walk, and so its memory. That many of restic's packs hold 3 TiB.
const MaxWalk = 200_000

// Walk returns all objects below a directory, with names relative to it.
func (b *Bucket) Walk(ctx context.Context, dir string) (objects []Object, err error) {
	prefix := b.prefix + dir + "/"
	err = b.Retry(ctx, func() error {
		objects = nil
		for o := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
			if o.Err != nil {
				return b.explain("list", dir, o.Err)
			}
			if len(objects) == MaxWalk {
				return fmt.Errorf("%s/%s has more than %d objects", b, dir, MaxWalk)
			}
			if name, ok := strings.CutPrefix(o.Key, prefix); ok && name != "" && !strings.HasSuffix(name, "/") {
				objects = append(objects, Object{name, o.Size})
			}
		}
		return b.explain("list", dir, ctx.Err()) // the library ends a canceled listing without an error
	})
	return objects, err
}

// Range opens length bytes at offset, or all from there if length is 0, and returns their number.
func (b *Bucket) Range(ctx context.Context, name string, offset, length int64) (r io.ReadCloser, size int64, err error) {
	var options minio.GetObjectOptions
	if length > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
	} else if offset > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	err = b.Retry(ctx, func() error {
		body, info, _, err := b.client.GetObject(ctx, b.name, b.prefix+name, options)
		r, size = body, info.Size
		return b.explain("read", name, err)
	})
	return r, size, err
}

// Size returns the size of an object.
func (b *Bucket) Size(ctx context.Context, name string) (size int64, err error) {
	err = b.Retry(ctx, func() error {
		info, err := b.client.StatObject(ctx, b.name, b.prefix+name, minio.StatObjectOptions{})
		size = info.Size
		return b.explain("read", name, err)
	})
	return size, err
}
