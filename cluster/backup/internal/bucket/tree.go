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
// That is -1 if the server does not say it.
func (b *Bucket) Range(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	d := &download{ctx: ctx, bucket: b, name: name, start: offset, length: length}
	if err := b.Retry(ctx, d.open); err != nil {
		return nil, 0, err
	}
	return d, d.size, nil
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
