package image

import (
	"maps"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// unusedTrust is how long a server's word that an image is unused holds. The leader repeats it each minute. Without
// that, an object may have begun to name the image since.
const unusedTrust = 3 * time.Minute

// confirmations has the time at which a server last said that an import is unused. It is safe for concurrent use.
type confirmations struct {
	mu sync.Mutex
	at map[string]time.Time
}

func (c *confirmations) note(uses map[string]imported.Use) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.at == nil {
		c.at = map[string]time.Time{}
	}
	maps.DeleteFunc(c.at, func(_ string, at time.Time) bool { return time.Since(at) >= unusedTrust })
	for ref, use := range uses {
		if use == imported.Unused {
			c.at[ref] = time.Now()
		} else {
			delete(c.at, ref)
		}
	}
}

func (c *confirmations) isRecent(ref string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, found := c.at[ref]
	return found && time.Since(at) < unusedTrust
}

// SetUses records what a server says about some imports. It ignores any other name. A repetition writes nothing.
func (s *Store) SetUses(uses map[string]imported.Use) error {
	s.confirmed.note(uses)
	t, err := s.refs.load()
	if err != nil || len(t.withOtherUse(uses)) == 0 {
		return err
	}
	return s.refs.update(func(t *table) error {
		for _, ref := range t.withOtherUse(uses) {
			rec := t.Refs[ref]
			rec.Use = uses[ref]
			t.Refs[ref] = rec
		}
		return nil
	})
}

// withOtherUse returns the imports whose recorded use differs from the given one.
func (t *table) withOtherUse(uses map[string]imported.Use) (refs []string) {
	for ref, use := range uses {
		if rec, found := t.Refs[ref]; found && !rec.Pulled && rec.Use != use {
			refs = append(refs, ref)
		}
	}
	return refs
}
