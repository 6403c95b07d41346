package treecopy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

const (
	// pageSize is the size of the smallest hole that is kept.
	pageSize = 4 << 10
	// maxWrite limits the data in one frame.
	maxWrite = 512 << 10
)

// update sends the differences between the listings and the ledgers, and writes new ledgers.
type update struct {
	*Sender
	pass *pass
	// total is how many bytes the pass will read, for the progress.
	total int64

	// These describe the present tree. now reads its listing, and old its ledger.
	tree     int
	now, old *cursor
	next     *ledger
	// claims has, by its link in the old ledger, the inode to which the pass has given a replica with several names.
	// That is the inode's link in the listing, or claimedByOnlyName.
	claims array
}

const claimedByOnlyName = -1

// eachTree calls work with the cursors at the root of each tree.
func (u *update) eachTree(ctx context.Context, work func(context.Context) error) (err error) {
	for u.tree = range u.sources {
		if err := u.stream.write(kindSelect, u.stream.fields().size(int64(u.tree))); err != nil {
			return err
		}
		if u.now, err = u.listings[u.tree].rows.cursorAt(0); err != nil {
			return err
		}
		if u.old, err = u.ledgers[u.tree].rows.cursorAt(0); err != nil {
			return err
		}
		if err := work(ctx); err != nil {
			return fmt.Errorf("volume %s: %w", u.request.Volumes[u.tree].Name, err)
		}
	}
	return nil
}

// merge joins the entries of a directory with those of its replica. gone gets each name that the directory has lost,
// or that now has a file of another shape. visit gets each entry, and its replica or nil. It may merge the entries below.
func (u *update) merge(dir string, depth int64, gone func(name string) error, visit func(*listed, *replica) error) error {
	var item listed
	var known replica
	for {
		hasNow, errNow := u.now.hasEntry(depth)
		hasOld, errOld := u.old.hasEntry(depth)
		if err := cmp.Or(errNow, errOld); err != nil || (!hasNow && !hasOld) {
			return err
		}
		if hasOld && (!hasNow || u.old.name < u.now.name) {
			if err := cmp.Or(gone(u.old.name), u.old.advance()); err != nil {
				return err
			}
			continue
		}
		err := u.take(u.listings[u.tree], u.now, dir, &item)
		var old *replica
		if err == nil && hasOld && u.old.name == item.name {
			old, err = &known, u.ledgers[u.tree].take(u.old, &known)
		}
		if err == nil && old != nil && old.shape != item.shape {
			old, err = nil, gone(item.name)
		}
		if err != nil {
			return err
		}
		if err := visit(&item, old); err != nil {
			return err
		}
	}
}

func (u *update) pruneTree(ctx context.Context) error { return u.prune(ctx, ".", 0) }

// prune removes the names below a directory that are gone.
func (u *update) prune(ctx context.Context, dir string, depth int64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	remove := func(name string) error { return u.remove(join(dir, name)) }
	return u.merge(dir, depth, remove, func(item *listed, _ *replica) error {
		if item.inode.is(unix.S_IFDIR) {
			return u.prune(ctx, item.path(), depth+1)
		}
		return nil
	})
}

func (u *update) remove(path string) error {
	return u.stream.write(kindRemove, u.stream.fields().text(path))
}

func (u *update) sendTree(ctx context.Context) error {
	u.next, u.claims = u.newLedger(), u.space.newArray()
	_, err := u.sendEntries(ctx, ".", 0)
	u.claims.close()
	u.ledgers[u.tree].close()
	u.ledgers[u.tree] = u.next
	return err
}

// remember adds a name to the new ledger. No pass follows the last one, which needs only the paths of hard links.
func (u *update) remember(item *listed, of version) error {
	if u.pass.last() && item.link == 0 {
		return nil
	}
	return u.next.add(item, of)
}

func (u *update) rememberChunk(index int64, hashes []uint64) error {
	if u.pass.last() {
		return nil
	}
	return u.next.addChunk(index, hashes)
}

// sendEntries reports whether the pass has added or removed a name, which changes the time of the directory.
func (u *update) sendEntries(ctx context.Context, dir string, depth int64) (changed bool, err error) {
	pruned := func(string) error {
		changed = true
		return nil
	}
	err = u.merge(dir, depth, pruned, func(item *listed, old *replica) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		old, err := u.claim(item, old)
		if err != nil {
			return err
		}
		changed = changed || old == nil
		return u.sendEntry(ctx, item, old)
	})
	return changed, err
}

// claim returns the replica that a name keeps, or nil. It removes a name whose hard links are not those of the source.
func (u *update) claim(item *listed, old *replica) (_ *replica, err error) {
	if old == nil {
		return nil, nil
	}
	var owner int64
	if old.link != 0 {
		if owner, err = u.claims.get(old.link); err != nil {
			return nil, err
		}
	}
	switch {
	case item.again && owner == item.link:
		return old, nil
	case item.again || owner != 0:
		return nil, u.remove(item.path())
	case old.link != 0:
		return old, u.claims.set(old.link, cmp.Or(item.link, claimedByOnlyName))
	}
	return old, nil
}

// sendEntry makes the receiver's file equal to the item. old is the replica that the name keeps, or nil.
func (u *update) sendEntry(ctx context.Context, item *listed, old *replica) (err error) {
	if item.again {
		return u.sendLink(item, old)
	}
	r := old
	if r == nil {
		r = &replica{}
	}
	if item.inode.is(unix.S_IFREG) {
		err = u.sendFile(ctx, item, r, old == nil)
	} else {
		err = u.sendOther(ctx, item, r, old == nil)
	}
	if err != nil || r.attributes == item.attributes {
		return err
	}
	err = u.stream.write(kindAttributes, u.stream.fields().text(item.path()).attributes(&item.inode).time(item.inode.atime))
	if errors.Is(err, ErrTooLarge) {
		return u.pass.explain(err, item.path())
	}
	return err
}

func (u *update) sendLink(item *listed, old *replica) error {
	if err := u.remember(item, version{}); err != nil || old != nil {
		return err
	}
	var first replica
	if err := u.next.first(item.link, &first); err != nil {
		return err
	}
	return u.stream.write(kindLink, u.stream.fields().text(item.path()).text(first.path))
}

// sendOther makes a file that is not regular, and sends the entries of a directory.
func (u *update) sendOther(ctx context.Context, item *listed, r *replica, isNew bool) error {
	n := &item.inode
	if isNew {
		shape := u.stream.fields().text(item.path()).number(uint64(n.mode)).number(n.device).text(n.target)
		if err := u.stream.write(kindMake, shape); err != nil {
			return err
		}
	}
	if err := u.remember(item, version{}); err != nil || !n.is(unix.S_IFDIR) {
		return err
	}
	changed, err := u.sendEntries(ctx, item.path(), item.depth+1)
	if changed {
		r.attributes = 0
	}
	return err
}

// sendFile brings the content of a regular file up to date. If the file has gone since the walk, its replica
// gets only the size, so that the receiver's listing still equals the walk.
func (u *update) sendFile(ctx context.Context, item *listed, r *replica, isNew bool) error {
	n := &item.inode
	if r.has(n) {
		return u.keepContent(item, r, r.of)
	}
	path, open := item.path(), kindOpen
	if isNew {
		open = kindCreate
	}
	if err := u.stream.write(open, u.stream.fields().text(path).size(n.size)); err != nil {
		return err
	}
	r.resize(n.size, u.blockSize)
	file, err := u.sources[u.tree].open(path, n)
	if err != nil {
		if err := u.pass.explain(err, path); err != nil {
			return err
		}
		return u.keepContent(item, r, version{})
	}
	defer file.close()
	err = u.sendContent(ctx, file, item, r)
	if _, named := errors.AsType[pathError](err); named || err == nil {
		return err
	}
	return fmt.Errorf("%.200q: %w", path, err)
}

// keepContent copies the hashes of a replica to the new ledger.
func (u *update) keepContent(item *listed, r *replica, of version) error {
	if err := u.remember(item, of); err != nil || u.pass.last() {
		return err
	}
	for {
		c, err := r.nextChunk()
		if c == nil {
			return err
		}
		if err := u.rememberChunk(c.index, c.hashes[:c.count]); err != nil {
			return err
		}
	}
}

// sendContent reads each chunk that has data in the file or in the replica. The latter may have become a hole.
func (u *update) sendContent(ctx context.Context, file descriptor, item *listed, r *replica) error {
	var of version
	if item.inode.settled { // later stores to its mapped pages must set the ctime
		if err := unix.SyncFileRange(int(file), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
			return err
		}
		of = item.inode.version()
	}
	if err := u.remember(item, of); err != nil {
		return err
	}
	indexes, err := u.chunksWithData(ctx, file, r.size)
	if err != nil {
		return err
	}
	old, err := r.nextChunk()
	for err == nil && (old != nil || len(indexes) > 0) {
		var c chunkHashes
		if old != nil && (len(indexes) == 0 || old.index <= indexes[0]) {
			c = *old
			old, err = r.nextChunk()
		} else {
			c.index = indexes[0]
		}
		if len(indexes) > 0 && indexes[0] == c.index {
			indexes = indexes[1:]
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		hashes, err := u.sendChunk(file, r, c.index, c.hashes[:])
		if err != nil {
			return err
		}
		if err := u.rememberChunk(c.index, hashes); err != nil {
			return err
		}
	}
	return err
}

// sendChunk sends the blocks whose hashes differ from before, and returns the new hashes.
func (u *update) sendChunk(file descriptor, r *replica, index int64, before []uint64) ([]uint64, error) {
	data, hashes, err := u.readChunk(file, r.size, index)
	if err != nil {
		return nil, err
	}
	read := u.pass.read.Add(int64(len(data)))
	if u.request.Progress != nil {
		u.request.Progress(min(read, u.total), u.total)
	}
	// needs returns the frame that a page needs, or 0.
	needs := func(start int) kind {
		block, page := start/int(u.blockSize), data[start:min(start+pageSize, len(data))]
		switch {
		case hashes[block] == before[block]:
			return 0
		case !bytes.Equal(page, zeros[:len(page)]):
			return kindWrite
		case before[block] != 0:
			return kindZero
		}
		return 0
	}
	for start := 0; start < len(data); {
		needed, end := needs(start), start+pageSize
		for end < len(data) && end-start < maxWrite && needs(end) == needed {
			end += pageSize
		}
		end = min(end, len(data))
		if needed != 0 {
			r.attributes = 0 // a write changes the time, and clears capabilities
			if err := u.sendRun(needed, index*u.chunkSize()+int64(start), data[start:end]); err != nil {
				return nil, err
			}
		}
		start = end
	}
	return hashes, u.stream.write(kindCheck, u.stream.fields().size(index).hash(u.digestOf(hashes)))
}

func (u *update) sendRun(k kind, offset int64, data []byte) error {
	if k == kindZero {
		return u.stream.write(kindZero, u.stream.fields().size(offset).size(int64(len(data))))
	}
	u.report.Sent += int64(len(data))
	return u.stream.writeData(kindWrite, u.stream.fields().size(offset), data)
}
