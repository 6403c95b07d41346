package proxy

import (
	"cmp"
	"maps"
	"slices"
)

const (
	maxKinds = 16
	// A kind is failing if it has had repeatedErrors, and one in majorKind of all errors. So a scanner, which tries
	// each path once, leaves none behind. Neither does a rare page after an outage of all pages.
	repeatedErrors, majorKind = 5, 5
	// A kind has recovered once its successes in a row would have had kindErrors errors at its rate.
	kindErrors = 2
)

// failingKinds counts an application's errors by the kind of request, so that a page that works does not end the
// errors of another. The zero value is ready for use.
type failingKinds struct {
	errors int
	byKind map[requestKind]*kindCount
}

type kindCount struct {
	errors, requests int // from the first error to the last
	successes        int // since the last error
}

func (k *failingKinds) addError(kind requestKind) {
	if k.byKind == nil {
		k.byKind = map[requestKind]*kindCount{}
	}
	c := k.byKind[kind]
	if c == nil {
		if len(k.byKind) == maxKinds {
			delete(k.byKind, slices.MinFunc(slices.Collect(maps.Keys(k.byKind)), k.compare))
		}
		c = &kindCount{}
		k.byKind[kind] = c
	}
	c.errors++
	c.requests += c.successes + 1
	c.successes = 0
	k.errors++
	if k.errors > maxSeries {
		k.halve()
	}
}

func (k *failingKinds) compare(a, b requestKind) int {
	return cmp.Or(cmp.Compare(k.byKind[a].errors, k.byKind[b].errors), cmp.Compare(b, a))
}

func (k *failingKinds) halve() {
	k.errors /= 2
	for _, c := range k.byKind {
		c.errors = (c.errors + 1) / 2
		c.requests = (c.requests + 1) / 2
	}
}

// addSuccess reports whether the success is evidence of a recovery. It is none while another kind has not recovered.
func (k *failingKinds) addSuccess(kind requestKind) bool {
	if c := k.byKind[kind]; c != nil {
		c.successes++
	}
	return k.worstBesides(kind) == ""
}

// worstBesides returns the failing kind with the most errors, or "".
func (k *failingKinds) worstBesides(other requestKind) (worst requestKind) {
	for kind, c := range k.byKind {
		matters := c.errors >= repeatedErrors && majorKind*c.errors >= k.errors
		recovered := c.successes*c.errors >= kindErrors*c.requests
		if kind == other || !matters || recovered {
			continue
		}
		if worst == "" || k.compare(kind, worst) > 0 {
			worst = kind
		}
	}
	return worst
}
