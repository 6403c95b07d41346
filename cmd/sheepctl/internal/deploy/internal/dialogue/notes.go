package dialogue

import (
	"slices"
	"strings"
)

// sharedNote is a note or a warning, with the machines that it is about.
type sharedNote struct {
	text   string
	labels []string
}

// GatherNotes holds back the machines' notes until the caller calls flush. That prints each note once, with all its
// machines, because alike machines lack the same things.
func (c *Console) GatherNotes() (flush func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gathering = true
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, note := range c.gathered {
			slices.Sort(note.labels)
			c.sayLocked(strings.Join(note.labels, ", ") + ": " + note.text)
		}
		c.gathering, c.gathered = false, nil
	}
}

// NoteOf says something about a machine once, although the checks run twice.
func (c *Console) NoteOf(label, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	line := label + ": " + text
	if slices.Contains(c.said, line) {
		return
	}
	c.said = append(c.said, line)
	switch i := slices.IndexFunc(c.gathered, func(n sharedNote) bool { return n.text == text }); {
	case !c.gathering:
		c.sayLocked(line)
	case i < 0:
		c.gathered = append(c.gathered, sharedNote{text, []string{label}})
	default:
		c.gathered[i].labels = append(c.gathered[i].labels, label)
	}
}
