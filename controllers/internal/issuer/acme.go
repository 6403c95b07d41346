package issuer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
)

const (
	reasonRateLimited = "RateLimited"
	reasonFailed      = "CertificateFailed"

	// settleTime is how long a newOrder whose response was lost may still be on its way to the CA.
	settleTime = 3 * time.Second
	// rateLimitWait applies if the CA sends no Retry-After.
	rateLimitWait = time.Hour
	// maxFailedChecks ends an order whose names have stopped leading here, so that it frees its slot.
	maxFailedChecks = 30
	// maxRefusals ends an order about which the CA refuses requests. One may come from a replica that lags.
	maxRefusals = 6
	// unfinishedTimeout ends an order that the CA does not finish.
	unfinishedTimeout = time.Hour
)

var (
	// checkBackoff is for checks, which cost the CA nothing. It doubles with every third failure.
	checkBackoff = backoff.Exponential{Base: time.Second, Limit: 2 * time.Minute}
	errorBackoff = backoff.Exponential{Base: settleTime, Limit: 10 * time.Minute}
	// rejectionBackoff stays within the 5 failed validations an hour that Let's Encrypt allows.
	rejectionBackoff = backoff.Exponential{Base: 3 * time.Minute, Limit: 12 * time.Hour}
)

// stepACME takes the next step of an order, or watches the certificate.
func (c *certificate) stepACME() {
	due := c.Phase != idle || c.due()
	if c.w.View.RestoreUnconfirmed() { // the original has the same account, orders and rate limits
		if due {
			c.block(problem{"RestoreNotConfirmed", "the cluster was restored or recovered, so it orders no certificates: if its original is gone, run `sheepctl cluster confirm-restore`"})
			c.RequeueAfter(c.w.Config.NamespacePeriod)
		}
		return
	}
	a := c.account(c.request.ca)
	switch {
	case a.problem != problem{}:
		c.block(a.problem)
	case !a.ready:
	case !due:
		c.enter(idle)
		c.readRenewalInfo(a)
	case c.waits(c.Retry):
	case slices.ContainsFunc(c.Challenges, func(ch task.Challenge) bool { return c.published[ch.Token] != challengeValue(ch) }):
	case c.Phase == idle:
		c.resolve(a)
	case c.Phase == probing:
		c.probe(a)
	case c.Phase == placing:
		c.place(a)
	default:
		c.advance(a)
	}
}

// ask runs a task with all that the record knows, and handles its failure.
func (c *certificate) ask(kind task.Kind, a *account) (task.Result, bool) {
	result, done := c.run(kind, func(t *task.Task) {
		t.Account, t.Order, t.Key, t.Challenges = a.Account, c.Order, c.Key, c.Challenges
		t.Addresses = task.Addresses{Own: c.own(), Public: c.settings(c.request.ca).public}
		t.Proven = c.provenHosts()
		if c.current() {
			t.Current = c.secret.stored.Data[corev1.TLSCertKey]
		}
	})
	if done && result.Err != nil {
		c.failed(result, a)
	}
	return result, done && result.Err == nil
}

func (c *certificate) failed(result task.Result, a *account) {
	err, reason, wait := result.Err, reasonFailed, errorBackoff.Delay(c.Failures)
	abandon := c.Phase == probing
	switch {
	case errors.Is(err, task.ErrNotHere):
		reason, wait = "HostNotReachable", checkBackoff.Delay(c.Failures/3)
		abandon = abandon || c.Failures >= maxFailedChecks
	case errors.Is(err, task.ErrRateLimited):
		reason, wait = reasonRateLimited, cmp.Or(result.RetryAfter, rateLimitWait)
		c.Limit, c.LimitOrigin = c.delay(wait), c.Origin
		abandon = c.Phase == placing && c.Mark == c.mark
	case errors.Is(err, task.ErrNoAccount):
		abandon = c.Phase != advancing || c.Failures+1 >= maxRefusals
		a.forget(c.change)
	case errors.Is(err, task.ErrRequestRefused) && c.Phase == advancing && c.Failures+1 < maxRefusals:
	case errors.Is(err, task.ErrUnfinished) && c.Unfinished.For == 0:
		c.Unfinished = c.delay(unfinishedTimeout)
	case errors.Is(err, task.ErrRejected), errors.Is(err, task.ErrUnfinished) && !c.waits(c.Unfinished):
		abandon, wait = true, rejectionBackoff.Delay(c.Rejections)
		c.Rejections++
		err = fmt.Errorf("%w; to try again at once, an administrator deletes the Secret %s/%s", err, system, c.stored.Name)
	}
	if hosts, ok := errors.AsType[task.HostsError](result.Err); ok && c.skip(hosts.Hosts) {
		abandon, wait = true, checkBackoff.Base
	}
	c.Mark = "" // if newOrder was sent, the order may exist
	if abandon {
		c.attempt = attempt{}
	}
	c.fail(reason, err, max(wait, result.RetryAfter))
}

// resolve checks DNS, and then gives the ingress nodes a test challenge for each host.
func (c *certificate) resolve(a *account) {
	if !c.withinLimits(a) || !c.hasSlot() {
		return
	}
	if _, ok := c.ask(task.Check, a); !ok {
		return
	}
	for _, host := range c.ordered() {
		random := func() string { return fmt.Sprintf("%016x", c.w.Rand.Uint64()) }
		c.Challenges = append(slices.Clip(c.Challenges), task.Challenge{Host: host, Token: "check-" + random(), Response: random()})
	}
	c.Phase = probing // the backoff goes on until the probe has passed too
	c.reserve(c.record)
}

// probe checks that the test challenges are served, and then commits to an order.
func (c *certificate) probe(a *account) {
	if !c.withinLimits(a) {
		c.attempt = attempt{}
		c.Step++
		return
	}
	if a.changed { // the result waits for the next pass
		return
	}
	if result, ok := c.ask(task.Check, a); ok {
		c.attempt = attempt{Key: result.Key, Mark: c.mark}
		c.enter(placing)
		a.countOrder(c.change, c.Namespace)
		c.announce("CertificateOrdered", fmt.Sprintf("ordering a certificate for %s from %s, into the Secret %s", c.names(), a.Directory, c.Secret))
	}
}

func (c *certificate) place(a *account) {
	kind := task.PlaceOrder
	if c.Mark != c.mark {
		if kind = task.FindOrder; c.waits(delay{c.w.TermStart, settleTime}) {
			return
		}
	}
	switch result, ok := c.ask(kind, a); {
	case !ok:
	case result.URL == "":
		c.Mark = c.mark
	default:
		c.Order = result.URL
		c.enter(advancing)
	}
}

func (c *certificate) advance(a *account) {
	switch result, ok := c.ask(task.AdvanceOrder, a); {
	case !ok:
	case result.Chain != nil:
		c.Chain, c.Challenges = result.Chain, nil
		c.enter(storing)
	case len(c.Challenges) > 0: // or a CA that invents tokens would keep this loop busy
		c.Challenges = result.Challenges
		c.fail(reasonFailed, errors.New("the CA has changed the order's challenges"), errorBackoff.Delay(c.Failures))
	default:
		c.Challenges = result.Challenges
		c.enter(advancing)
	}
}
