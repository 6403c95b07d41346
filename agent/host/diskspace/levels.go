package diskspace

import (
	"math"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// Levels is the ladder for one resource of a disk. Each level is a free amount.
type Levels struct {
	// Below Watched, the users are measured, so that a cause is known in time.
	Watched int64
	// Headroom is what kept data leaves to the pods, whose writes cannot ask first.
	Headroom int64
	// Below Short, people delete claims to make room.
	Short int64
	// Copies is what a copy of a volume must leave. It lies above Reserve, so that a copy gets no pod stopped.
	Copies int64
	// Below Reserve, a cause that is beyond its size or its request is stopped.
	Reserve int64
	// Low is what an image must leave. Below it, the node takes no new pods.
	Low int64
	// Below Floor, the disk is about to be full, and any cause is stopped.
	Floor int64
}

// limits are the absolute caps of the levels, which matter on a large disk.
var limits = map[Resource]struct{ headroom, copyMargin, low, floor int64 }{
	Bytes:  {headroom: 20e9, copyMargin: 2 << 30, low: 1 << 30, floor: 256 << 20},
	Inodes: {headroom: 1_000_000, copyMargin: 100_000, low: 50_000, floor: 10_000},
}

// serverFloor is above the 512 MiB that a server's backup must leave to the Raft log.
const serverFloor = 640 << 20

// Levels returns the ladder of a disk without a server.
func (s Space) Levels(r Resource) Levels {
	total, limit := r.Of(s.Total), limits[r]
	reserve := total / 20
	return Levels{
		Watched:  3 * reserve,
		Headroom: min(3*reserve, limit.headroom),
		Short:    2 * reserve,
		Copies:   reserve + min(reserve, limit.copyMargin),
		Reserve:  reserve,
		Low:      min(reserve, limit.low),
		Floor:    min(total/50, limit.floor),
	}
}

// Levels returns the disk's ladder.
func (d *Disk) Levels(r Resource) Levels {
	l := d.Space.Levels(r)
	if d.HasServer && r == Bytes {
		l.Floor = max(l.Floor, min(serverFloor, l.Reserve))
		l.Headroom = max(l.Headroom, min(serverFloor, d.Total.Bytes/4))
		l.Watched = max(l.Watched, l.Headroom)
	}
	return l
}

// LacksHeadroom reports whether less than the Headroom is free.
func (s Space) LacksHeadroom() bool {
	return s.Free.Bytes < s.Levels(Bytes).Headroom || s.Free.Files < s.Levels(Inodes).Headroom
}

// Notable is the least amount that counts as a cause of a shortage, or as a help in one.
func (l Levels) Notable() int64 { return max(l.Floor/4, 1) }

// Purpose says what a request is for, and so how much it must leave.
type Purpose int

// The purposes.
const (
	// Essential may take the last free space. A pod's start does, because that pod may have come to delete files.
	Essential Purpose = iota
	// Image is a pull, an import, or a copy from another node.
	Image
	// Copy is a replicated volume, a move, a restore, a backup, or a buffer of the ingress proxy.
	Copy
)

// Spare returns what a request may take without any erasure. It may be negative.
func (s Space) Spare(p Purpose) tree.Usage {
	spare := func(r Resource) int64 {
		switch {
		case r.Of(s.Total) == 0:
			return math.MaxInt64 / 2 // callers add to it
		case p == Image:
			return r.Of(s.Free) - s.Levels(r).Low
		case p == Copy:
			return r.Of(s.Free) - s.Levels(r).Copies
		}
		return r.Of(s.Free)
	}
	return tree.Usage{Bytes: spare(Bytes), Files: spare(Inodes)}
}
