package requestkind

import (
	"cmp"
	"hash/crc32"
	"maps"
	"regexp"
	"slices"
)

const (
	maxKinds, maxComparedPath = 16, 256
	// A kind is failing once repeatedErrors have come for paths that had just failed. A scanner tries each path once.
	repeatedErrors = 4
	// The failing kinds count if they have one in majorShare of all errors. A rare page after an outage of all has less.
	majorShare = 5
	// A kind has recovered once its successes in a row would have had kindErrors errors at its rate.
	kindErrors = 2
	// maxErrors is where the counts are halved, so that the rates follow the recent requests.
	maxErrors = 4096
)

// Failures counts an application's errors by the kind of request, so that a page that works does not end the
// errors of another. The zero value is ready for use. It is not safe for concurrent use.
type Failures struct {
	errors int
	byKind map[Kind]*kindCount
}

type kindCount struct {
	errors, requests int // from the first error to the last
	successes        int // since the last error
	// repeats counts the errors whose path was among those of the last few.
	repeats   int
	lastPaths [4]uint32
}

// anyID matches what tells the requests for one function apart.
var anyID = regexp.MustCompile(`[0-9a-fA-F-]{8,}|[0-9]+`)

// AddError takes a decoded path.
func (k *Failures) AddError(method, path string) {
	kind := Of(method, path)
	if k.byKind == nil {
		k.byKind = map[Kind]*kindCount{}
	}
	c := k.byKind[kind]
	if c == nil {
		if len(k.byKind) == maxKinds {
			delete(k.byKind, slices.MinFunc(slices.Collect(maps.Keys(k.byKind)), k.compare))
		}
		c = &kindCount{}
		k.byKind[kind] = c
	}
	sum := crc32.ChecksumIEEE([]byte(anyID.ReplaceAllString(path[:min(len(path), maxComparedPath)], "")))
	if slices.Contains(c.lastPaths[:], sum) {
		c.repeats++
	}
	c.lastPaths[c.errors%len(c.lastPaths)] = sum
	c.errors++
	c.requests += c.successes + 1
	c.successes = 0
	k.errors++
	if k.errors > maxErrors {
		k.halve()
	}
}

func (k *Failures) compare(a, b Kind) int {
	return cmp.Or(cmp.Compare(k.byKind[a].errors, k.byKind[b].errors), cmp.Compare(b, a))
}

func (k *Failures) halve() {
	k.errors /= 2
	for _, c := range k.byKind {
		c.errors = (c.errors + 1) / 2
		c.requests = (c.requests + 1) / 2
	}
}

// AddSuccess reports whether the success is evidence of a recovery. It is none while another kind has not recovered.
func (k *Failures) AddSuccess(method, path string) bool {
	kind := Of(method, path)
	if c := k.byKind[kind]; c != nil {
		c.successes++
	}
	return k.worstBesides(kind) == ""
}

// Worst returns the failing kind with the most errors, or "".
func (k *Failures) Worst() Kind { return k.worstBesides("") }

func (k *Failures) worstBesides(other Kind) (worst Kind) {
	errors := 0
	for kind, c := range k.byKind {
		recovered := c.successes*c.errors >= kindErrors*c.requests
		if kind == other || c.repeats < repeatedErrors || recovered {
			continue
		}
		errors += c.errors
		if worst == "" || k.compare(kind, worst) > 0 {
			worst = kind
		}
	}
	if majorShare*errors < k.errors {
		return ""
	}
	return worst
}
