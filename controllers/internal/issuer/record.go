package issuer

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	recordPrefix = "certificate-"
	progressKey  = "progress"
)

// phase is how far an issuance has come; see the package comment.
type phase string

const (
	idle      phase = ""
	probing   phase = "probe"
	placing   phase = "place"
	advancing phase = "advance"
	storing   phase = "store"
)

// record is the replicated state of one certificate. It is a Secret because it holds the key of an
// unfinished order. Its slices are shared between passes, so they are replaced, never changed.
type record struct {
	stored *corev1.Secret // nil if there is none yet
	wire.CertificateStatus
	progress
}

type progress struct {
	// Origin is a digest of the CA that the rest is about.
	Origin string `json:"origin"`
	// Step counts the results that were taken, so that none is taken twice.
	Step uint64 `json:"step"`
	attempt

	// Retry delays the next task after a failure.
	Retry      delay `json:"retry,omitzero"`
	Failures   int   `json:"failures,omitempty"`   // in a row
	Rejections int   `json:"rejections,omitempty"` // orders that have failed since the last certificate
	// Skipped are the hosts that the next certificate leaves out; see certificate.skip.
	Skipped []string `json:"skipped,omitempty"`
	history

	// Digest is that of the certificate that RenewAt is for.
	Digest string `json:"digest,omitempty"`
	// NextInfo delays the next request for renewal information.
	NextInfo delay `json:"nextInfo,omitzero"`
}

// history outlasts a change of the hosts or the issuer, so that changing them back resets no limit.
type history struct {
	Issued []issuance `json:"issuances,omitempty"` // the latest ones, oldest first
	// Limit is the latest wait that a CA has imposed, and LimitOrigin is that CA.
	Limit       delay  `json:"limit,omitzero"`
	LimitOrigin string `json:"limitOrigin,omitempty"`
}

type issuance struct {
	At   time.Time `json:"at"`
	Goal string    `json:"goal"` // see record.goal
}

// goal is a digest of the CA and the hosts.
func (r *record) goal() string { return digest(r.Origin, strings.Join(r.Hosts, " ")) }

// duplicates returns when certificates for the present goal were issued, oldest first.
func (r *record) duplicates() (times []time.Time) {
	goal := r.goal()
	for _, i := range r.Issued {
		if i.Goal == goal {
			times = append(times, i.At)
		}
	}
	return times
}

// attempt is one issuance.
type attempt struct {
	Phase      phase            `json:"phase,omitempty"`
	Key        []byte           `json:"key,omitempty"`
	Challenges []task.Challenge `json:"challenges,omitempty"`
	// Mark is that of the leader who may send newOrder, once. Without it the order may exist already.
	Mark  string `json:"mark,omitempty"`
	Order string `json:"order,omitempty"`
	Chain []byte `json:"chain,omitempty"`
	// Unfinished begins when the CA first takes longer than a task.
	Unfinished delay `json:"unfinished,omitzero"`
}

// delay is a wait that no step of the cluster time shortens or prolongs.
type delay struct {
	Since time.Time     `json:"since"`
	For   time.Duration `json:"for"`
}

// waits reports whether a delay lasts, and asks for a pass at its end.
func (p *pass) waits(d delay) bool {
	elapsed := p.w.Elapsed(d.Since)
	if d.For == 0 || elapsed >= d.For || elapsed < -plan.MaxClockSkew {
		return false
	}
	p.RequeueAfter(d.For - elapsed)
	return true
}

func (p *pass) delay(d time.Duration) delay { return delay{p.w.Now.UTC(), d} }

func digest(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:16])
}

// readRecords returns the records by name.
func (p *pass) readRecords() map[string]record {
	all := map[string]record{}
	for stored := range p.w.View.List(res.Secrets, system) {
		if !strings.HasPrefix(stored.Key.Name, recordPrefix) {
			continue
		}
		r := p.records.get(stored, func() record {
			s, ok := plan.Decode[*corev1.Secret](p.w, stored)
			if !ok || s.Type != wire.CertificateSecretType {
				return record{}
			}
			r := record{stored: s}
			if json.Unmarshal(s.Data[wire.CertificateStatusKey], &r.CertificateStatus) != nil || json.Unmarshal(s.Data[progressKey], &r.progress) != nil {
				return record{stored: s} // edited by hand: start again
			}
			return r
		})
		if r.stored != nil {
			all[stored.Key.Name] = r
		}
	}
	return all
}

// putSecret adds the write of a Secret in kube-system to a change, unless it has that data. Values
// other than bytes are stored as JSON.
func (p *pass) putSecret(c *plan.Change, old *corev1.Secret, name string, kind corev1.SecretType, values map[string]any) {
	data := map[string][]byte{}
	for key, value := range values {
		text, ok := value.([]byte)
		if !ok {
			var err error
			if text, err = json.Marshal(value); err != nil {
				c.Fail(err)
			}
		}
		data[key] = text
	}
	if old == nil {
		created := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: name}, Type: kind, Data: data}
		p.w.PrepareForCreate(created)
		c.IfNamespaceActive(system).Create(created)
	} else if !maps.EqualFunc(old.Data, data, bytes.Equal) {
		updated := old.DeepCopy()
		updated.Data = data
		c.Update(old, updated)
	}
}

func (p *pass) putRecord(c *plan.Change, name string, r record) {
	p.putSecret(c, r.stored, name, wire.CertificateSecretType, map[string]any{wire.CertificateStatusKey: r.CertificateStatus, progressKey: r.progress})
}

// planUnused deletes a record that nothing asks for. One that the CA's limits depend on stays for
// their longest window, so that recreating an Ingress does not reset them. The TLS Secret stays.
func (p *pass) planUnused(r record) {
	c := &plan.Change{}
	atCA := len(r.Issued) > 0 || r.Rejections > 0 || r.LimitOrigin != "" || slices.Contains([]phase{placing, advancing, storing}, r.Phase)
	countsAtCA := r.Issuer == wire.IssuerACME && atCA
	expired := countsAtCA && !r.UnusedSince.IsZero() && !p.waits(delay{r.UnusedSince, duplicateWindow})
	switch {
	case !countsAtCA, expired:
		c.Delete(r.stored, p.w.Now)
	case r.UnusedSince.IsZero():
		r.UnusedSince = p.w.Timestamp().Time
		p.putRecord(c, r.stored.Name, r)
	}
	p.Add(c)
}
