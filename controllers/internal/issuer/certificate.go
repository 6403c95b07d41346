package issuer

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// certificate plans the next step of one request. It changes its copy of the record.
type certificate struct {
	*pass
	record
	request *request
	secret  tlsSecret
	change  *plan.Change
}

func (p *pass) planCertificate(r *request, old record) {
	c := &certificate{pass: p, record: old, request: r, secret: p.readSecret(r), change: &plan.Change{}}
	c.UnusedSince = time.Time{}
	if origin := c.wantedOrigin(); c.stored == nil || c.Origin != origin || c.Issuer != r.issuer || !slices.Equal(c.Hosts, r.hosts) {
		c.CertificateStatus = wire.CertificateStatus{Namespace: r.namespace, Secret: r.secret, Issuer: r.issuer, Hosts: r.hosts}
		c.progress = progress{Origin: origin, Step: c.Step + 1, history: c.history}
	} else {
		c.step()
	}
	if !reflect.DeepEqual(c.record, old) {
		p.putRecord(c.change, r.recordName(), c.record)
	}
	p.Add(c.change)
	if c.Problem != "" {
		p.warn(r.about, c.Reason, c.Problem)
	}
}

// wantedOrigin identifies the CA. A certificate from another one is replaced.
func (c *certificate) wantedOrigin() string {
	if c.request.issuer == wire.IssuerACME {
		return digest(c.settings(c.request.ca).directory)
	}
	return c.privateCA().origin
}

func (c *certificate) step() {
	if c.Failures == 0 { // the problems without a backoff are found again in each pass
		c.report(problem{})
	}
	switch {
	case c.secret.foreign:
		c.leaveAlone()
	case c.Phase == storing:
		c.store()
	case c.Issuer == wire.IssuerPrivate:
		c.stepPrivate()
	default:
		c.stepACME()
	}
}

func (c *certificate) report(p problem) { c.Reason, c.Problem = p.reason, p.message }

// block reports a problem that each pass finds again for as long as it lasts.
func (c *certificate) block(p problem) {
	if !c.waits(c.Retry) {
		c.Failures = 0
		c.report(p)
	}
}

// run returns the result of the record's current task, once. A new step begins with it.
func (c *certificate) run(kind task.Kind, complete func(*task.Task)) (task.Result, bool) {
	result, done := c.pass.run(c.stored.Name, fmt.Sprint(c.stored.UID, c.Step, kind), c.Namespace, func() task.Task {
		t := task.Task{Kind: kind, Hosts: c.ordered()}
		complete(&t)
		return t
	})
	if done {
		c.Step++
	}
	return result, done
}

// enter moves to the next phase after a success.
func (c *certificate) enter(next phase) {
	c.Phase, c.Failures, c.Retry = next, 0, delay{}
	c.report(problem{})
}

// fail reports an error, and delays the next task.
func (c *certificate) fail(reason string, err error, wait time.Duration) {
	c.Failures++
	c.Retry = c.delay(wait)
	c.RequeueAfter(wait)
	text := err.Error()
	if wait > checkBackoff.Limit {
		text += fmt.Sprintf("; next try at %s", c.w.Now.Add(wait).UTC().Format(time.RFC3339))
	}
	c.report(problem{reason, text})
}

func (c *certificate) announce(reason, message string) {
	c.w.RecordEvent(c.change, c.request.about, plan.Event{Source: wire.CertificateEventSource, Reason: reason, Message: message})
}

func (c *certificate) names() string { return strings.Join(c.ordered(), ", ") }

// leaveAlone handles a Secret that somebody else has written.
func (c *certificate) leaveAlone() {
	if c.Phase != idle {
		c.attempt = attempt{}
		c.Step++
	}
	c.RenewAt, c.Digest, c.Failures = time.Time{}, "", 0
	c.report(problem{"SecretNotManaged", fmt.Sprintf("the Secret %s was not written by the issuer, or is immutable, so it is neither replaced nor renewed: "+
		"hand it over with sheepctl annotate secret %[1]s %s=%s --overwrite, delete it, or remove the annotation %s",
		c.Secret, wire.AnnotationIssued, adopt, wire.AnnotationIssuer)})
}

// store writes the Secret in one command with the record. If admission denies it, the chain stays
// in the record, and is not ordered again.
func (c *certificate) store() {
	var ca []byte
	if c.Issuer == wire.IssuerPrivate {
		ca = c.privateCA().root
	}
	c.writeSecret(ca)
	c.announce("CertificateIssued", fmt.Sprintf("the Secret %s has a new certificate for %s", c.Secret, c.names()))
	c.Issued = append(slices.Clone(c.Issued[max(len(c.Issued)-maxHistory+1, 0):]), issuance{c.w.Now.UTC(), c.goal()})
	c.attempt, c.Rejections, c.Skipped = attempt{}, 0, nil
	c.enter(idle)
}
