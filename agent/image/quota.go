package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"sort"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// ErrQuota is returned for an image that does not fit into its namespace's part of the disk.
var ErrQuota = errors.New("the namespace's images would exceed their quota on this node")

// quotaDivisor gives a namespace a tenth of the disk's bytes and inodes.
const quotaDivisor = 10

// quota is what a namespace's builds may occupy on this disk. It counts unpacked layers, each once, and nothing that
// an image declares. Unused builds count as free, and give way only to an image that is complete and then fits.
// Not safe for concurrent use.
type quota struct {
	namespace   string
	limit, used tree.Usage
	taken       tree.Usage // by the image that is arriving
	displaced   []string   // the unused builds that have given way to it
}

// quotaOf returns the limit for one resource of a disk. On a nearly full disk a namespace gets only half of what the
// others have left above the reserve, so that many namespaces together cause no eviction either.
func quotaOf(total, free, reserve, used int64) int64 {
	if total == 0 { // the file system has no limit
		return math.MaxInt64
	}
	return max(0, min(total/quotaDivisor, (free-reserve+used)/2))
}

func (s *Store) newQuota(ctx context.Context, namespace string) (*quota, error) {
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	q := &quota{namespace: namespace}
	if q.used, err = s.usageOf(ctx, t.buildsOf(namespace, s.unusedBuilds(t, namespace))); err != nil {
		return nil, err
	}
	all, err := s.usageOf(ctx, t.buildsOf(namespace, nil))
	if err != nil {
		return nil, err
	}
	disk, err := disks.Measure(s.cfg.Dir)
	if err != nil {
		return nil, err
	}
	// The namespace's own unused images are in both sums.
	reclaimable := diskspace.Excess(s.cfg.Disks.Reclaimable(ctx, s.cfg.Dir), all)
	limit := func(r diskspace.Resource) int64 {
		return quotaOf(r.Of(disk.Total), r.Of(disk.Free.Add(reclaimable)), disk.Levels(r).Reserve, r.Of(all))
	}
	q.limit = tree.Usage{Bytes: limit(diskspace.Bytes), Files: limit(diskspace.Inodes)}
	return q, nil
}

// take counts what the arriving image is about to write.
func (q *quota) take(more tree.Usage) error {
	q.taken = q.taken.Add(more)
	return q.check(q.used.Add(q.taken))
}

func (q *quota) check(total tree.Usage) error {
	var usage string
	switch {
	case total.Bytes > q.limit.Bytes:
		usage = input.FormatSize(q.used.Bytes) + " of " + input.FormatSize(q.limit.Bytes)
	case total.Files > q.limit.Files:
		usage = fmt.Sprintf("%d of %d files", q.used.Files, q.limit.Files)
	default:
		return nil
	}
	return fmt.Errorf("%w: those in use have %s without this one. Make the image smaller, or remove others: see `sheepctl image list -n %s`",
		ErrQuota, usage, q.namespace)
}

// checkQuota decides on a complete image. Another one may have arrived beside it, and it may share a public image's layers.
// It removes from the table the unused builds whose space the image needs.
func (s *Store) checkQuota(ctx context.Context, t *table, src *source, rec record, staged map[string]string) error {
	if stored, found := t.Refs[src.refs[0]]; found && stored.Manifest == rec.Manifest {
		return nil
	}
	// The quota has counted the staged layers already. Another namespace may have the same ones in the store.
	rec.Layers = slices.DeleteFunc(slices.Clone(rec.Layers), func(diff string) bool { return staged[diff] != "" })
	metadata := len(src.manifest) + len(src.config)
	for _, index := range src.indexes {
		metadata += len(index)
	}
	checkWithout := func(refs []string) error {
		total, err := s.usageOf(ctx, append(t.buildsOf(src.namespace, refs), rec))
		if err != nil {
			return err
		}
		return src.quota.check(total.Add(src.quota.taken).Add(tree.Usage{Bytes: int64(metadata)}))
	}
	unused := s.unusedBuilds(t, src.namespace)
	if err := checkWithout(unused); err != nil {
		return err
	}
	if IsUnasked(ctx) { // it erases nothing, so the unused builds stay beyond the quota until a user's next import
		return s.checkExcess(ctx, t, src, unused)
	}
	chosen := unused[:sort.Search(len(unused), func(n int) bool { return checkWithout(unused[:n]) == nil })]
	for i := len(chosen) - 1; i >= 0; i-- { // spare each one that the sum does not need
		if others := slices.Delete(slices.Clone(chosen), i, i+1); checkWithout(others) == nil {
			chosen = others
		}
	}
	for _, ref := range chosen {
		delete(t.Refs, ref)
	}
	src.quota.displaced = chosen
	return nil
}

// checkExcess refuses a second copy if the unused builds alone exceed the quota. So a namespace has at most twice its quota.
func (s *Store) checkExcess(ctx context.Context, t *table, src *source, unused []string) error {
	var builds []record
	for _, ref := range unused {
		builds = append(builds, t.Refs[ref])
	}
	total, err := s.usageOf(ctx, builds)
	if err != nil {
		return err
	}
	return src.quota.check(total)
}

// unusedBuilds returns those of a namespace that may give way. The one that ran longest ago is first.
func (s *Store) unusedBuilds(t *table, namespace string) []string {
	now := time.Now()
	idle := map[string]time.Duration{}
	for ref, rec := range t.Refs {
		if isOwnedBy(ref, namespace) && rec.Use == imported.Unused && s.confirmed.isRecent(ref) {
			idle[ref] = s.idle(rec, now)
		}
	}
	return slices.SortedFunc(maps.Keys(idle), func(a, b string) int { return cmp.Or(cmp.Compare(idle[b], idle[a]), cmp.Compare(a, b)) })
}

func (t *table) buildsOf(namespace string, except []string) (builds []record) {
	for ref, rec := range t.Refs {
		if isOwnedBy(ref, namespace) && !slices.Contains(except, ref) {
			builds = append(builds, rec)
		}
	}
	return builds
}

// usageOf adds up the files of some images. What is not in the store counts as nothing.
func (s *Store) usageOf(ctx context.Context, images []record) (total tree.Usage, err error) {
	layers, blobs := map[string]bool{}, map[string]bool{}
	for _, rec := range images {
		for _, diff := range rec.Layers {
			layers[diff] = true
		}
		for _, blob := range rec.blobs() {
			blobs[blob] = true
		}
	}
	for blob := range blobs {
		total = total.Add(fileUsage(s.blobPath(blob)))
	}
	for diff := range layers {
		size, err := s.layerUsage(ctx, diff)
		if err != nil {
			return total, err
		}
		total = total.Add(size)
	}
	return total, nil
}

// layerUsage measures a layer once, because it never changes.
func (s *Store) layerUsage(ctx context.Context, diff string) (tree.Usage, error) {
	if size, known := s.quotaSizes.Load(diff); known {
		return size.(tree.Usage), nil
	}
	path, err := s.layerPath(diff)
	if err != nil {
		return tree.Usage{}, err
	}
	size, err := tree.Measure(ctx, path)
	if err != nil || size == (tree.Usage{}) {
		return size, err
	}
	size = size.Add(fileUsage(s.recipePath(diff)))
	s.quotaSizes.Store(diff, size)
	return size, nil
}

func fileUsage(path string) tree.Usage {
	info, err := os.Lstat(path)
	if err != nil {
		return tree.Usage{}
	}
	return tree.Usage{Bytes: info.Size(), Files: 1}
}
