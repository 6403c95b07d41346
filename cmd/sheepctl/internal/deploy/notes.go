package deploy

import (
	"slices"
	"strings"
)

// sharedNote is a note or a warning, with the machines that it is about.
type sharedNote struct {
	text   string
	labels []string
}

// gatherNotes holds back the machines' notes until the caller calls flush. That prints each note once, with all its
// machines, because alike machines lack the same things.
func (r *run) gatherNotes() (flush func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gathering = true
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, note := range r.gathered {
			slices.Sort(note.labels)
			r.sayLocked(strings.Join(note.labels, ", ") + ": " + note.text)
		}
		r.gathering, r.gathered = false, nil
	}
}

// note says something about a machine once, although the checks run twice.
func (h *host) note(text string) {
	r := h.run
	r.mu.Lock()
	defer r.mu.Unlock()
	line := h.label + ": " + text
	if slices.Contains(r.said, line) {
		return
	}
	r.said = append(r.said, line)
	switch i := slices.IndexFunc(r.gathered, func(n sharedNote) bool { return n.text == text }); {
	case !r.gathering:
		r.sayLocked(line)
	case i < 0:
		r.gathered = append(r.gathered, sharedNote{text, []string{h.label}})
	default:
		r.gathered[i].labels = append(r.gathered[i].labels, h.label)
	}
}
