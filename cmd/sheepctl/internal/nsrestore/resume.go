package nsrestore

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
)

// A repeated command continues an unfinished restore from the same backup, because a newer backup may be of the
// half-restored namespace. But the namespace may also have been put to use without a repetition, and have had
// another accident since. So a command that names no backup continues only if nothing newer is at stake.

// annotationRestoring on a Namespace holds a marker until a repetition of the command could bring nothing more.
const annotationRestoring = volumebackup.AnnotationRestoring

type marker struct {
	Request
	Chosen string   `json:"chosen"`          // the backup
	Apart  []string `json:"apart,omitempty"` // sets
}

// choose sets the backup, and says whether the run continues an earlier one. annotation is the Namespace's marker.
func (r *Restore) choose(ctx context.Context, annotation string) (err error) {
	startOver := fmt.Sprintf("To start over, run `sheepctl annotate namespace %s %s-`", r.Namespace, annotationRestoring)
	var begun marker
	if annotation != "" {
		if err := json.Unmarshal([]byte(annotation), &begun); err != nil {
			return fmt.Errorf("read the record of an earlier restore: %w. %s", err, startOver)
		}
	}
	namesSameBackup := r.Backup == begun.Backup || r.Backup == begun.Chosen
	isSameRequest := r.At.Equal(begun.At) && namesSameBackup
	acceptsItsBackup := isSameRequest || r.wantsNewest()
	r.resumes = begun.Chosen != "" && slices.Equal(r.Only, begun.Only) && acceptsItsBackup
	if len(r.Only) > 0 && len(begun.Only) == 0 {
		r.standing = annotation
	}
	if !r.resumes {
		r.saved, err = Choose(ctx, r.Backups, r.Request, r.Progress)
		return err
	}
	// Whoever may annotate the namespace must not make this command open a file or a URL.
	if begun.Chosen != r.Backup && !backup.IsName(begun.Chosen) && !backup.IsDeletedName(begun.Chosen) {
		return fmt.Errorf("a restore from %q is not complete: to continue, name that backup. %s", begun.Chosen, startOver)
	}
	if r.wantsNewest() {
		r.Backup, r.At = begun.Backup, begun.At
	}
	r.saved, err = readNamed(ctx, r.Backups, begun.Chosen, r.Request)
	if err != nil {
		return fmt.Errorf("%w\n%s", err, startOver)
	}
	return nil
}

// checkSuperseded fails if the continuation of a restore would pass over newer objects or data.
func (r *Restore) checkSuperseded(ctx context.Context, p *planner, annotation string) error {
	unfinished := fmt.Sprintf("a restore from %s was not completed", r.saved)
	continuation := r.command(r.saved.Name)
	if !r.At.IsZero() {
		continuation = r.command("--at " + stamp(r.At))
	}
	later, reason, err := r.findLaterState(ctx, annotation)
	if err != nil {
		return fmt.Errorf("%s. Look for later backups: %w\nTo continue it anyway, run `%s`", unfinished, err, continuation)
	}
	if later != nil {
		return fmt.Errorf("%s, and %s. Choose one:\n  the later state, of %s: %s\n  the unfinished restore: %s",
			unfinished, reason, stamp(later.header.Created), r.command(later.Name), continuation)
	}
	for _, s := range r.steps {
		if doubt := p.successorDoubt(s); doubt != "" {
			return fmt.Errorf("%s, and for %s %s\nTo continue it anyway, run `%s`", unfinished, s, doubt, continuation)
		}
	}
	return nil
}

// findLaterState returns the newest backup since the unfinished restore that the user may want instead, or nil.
func (r *Restore) findLaterState(ctx context.Context, annotation string) (later *Saved, reason string, err error) {
	entries, err := r.Backups.List(ctx)
	if err != nil {
		return nil, "", err
	}
	entries = slices.CompactFunc(entries, func(a, b backup.Entry) bool { return a.Revision == b.Revision })
	for _, e := range entries {
		if e.Revision <= r.saved.header.Revision {
			break
		}
		r.progress.say("searching the backup of %s", stamp(e.Created))
		later, err := r.Backups.Read(ctx, e.Name, r.Namespace)
		if err != nil {
			return nil, "", err
		}
		if later == nil || later.namespace.GetAnnotations()[annotationRestoring] != annotation {
			break // this one and all others are from before the restore
		}
		if later.narrow(r.Only) != "" {
			continue
		}
		if r.Overwrite {
			return later, "--overwrite would undo what was saved since", nil
		}
		if err := r.listKinds(ctx, later); err != nil {
			return nil, "", err
		}
		p := planner{saved: later, now: r.now, req: Request{Namespace: r.Namespace, Backup: later.Name}}
		for _, s := range p.plan() {
			if s.action == create || s.fills() {
				return later, fmt.Sprintf("a later backup has %s, which was lost since", s), nil
			}
		}
	}
	return nil, "", nil
}

// command is this run's command line, with another choice of the backup.
func (r *Restore) command(choice string) string {
	line := fmt.Sprintf("sheepctl backup restore-namespace %s %s", r.Namespace, choice)
	if len(r.Only) > 0 {
		line += " --only " + strings.Join(r.Only, ",")
	}
	if r.Overwrite {
		line += " --overwrite"
	}
	return line
}

// isFinished reports whether a repetition could bring nothing more. Data that is in no backup never comes.
// With --overwrite the marker stays even so, or else a repetition would replace the other claims' data again.
func (r *Restore) isFinished() bool {
	isOpen := func(s *step) bool {
		if s.err != nil {
			return true
		}
		isFinal := s.dataLost && !r.Overwrite
		return s.problem != "" && !isFinal
	}
	return !slices.ContainsFunc(r.steps, isOpen)
}
