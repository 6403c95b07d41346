package issuer

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

const (
	// minAge is how long a new certificate is kept, or a third of its lifetime if that is less. So a
	// wrong clock or renewal window causes no stream of orders.
	minAge = time.Hour
	// infoInterval is how often renewal information is read, unless the CA asks for another interval.
	infoInterval, minInfoInterval, maxInfoInterval = 6 * time.Hour, time.Minute, 24 * time.Hour
)

// current reports whether the Secret has a certificate from the right CA for the right hosts.
func (c *certificate) current() bool {
	return c.secret.origin == c.Origin && c.secret.covers(c.Hosts) &&
		// A name that was given up may belong to another namespace next.
		!slices.ContainsFunc(c.secret.leaf.DNSNames, func(name string) bool { return !slices.Contains(c.Hosts, name) })
}

// lifetime is that of the Secret's certificate, which must exist.
func (c *certificate) lifetime() time.Duration {
	return c.secret.leaf.NotAfter.Sub(c.secret.leaf.NotBefore)
}

// expiring reports whether the Secret's certificate is in the last quarter of its lifetime, or beyond.
func (c *certificate) expiring() bool {
	return c.secret.leaf != nil && c.secret.leaf.NotAfter.Sub(c.w.Now) < c.lifetime()/4
}

// ordered returns the hosts of the next certificate.
func (c *certificate) ordered() []string {
	return slices.DeleteFunc(slices.Clone(c.Hosts), func(host string) bool { return slices.Contains(c.Skipped, host) })
}

// provenHosts returns the hosts for which the Secret has a certificate from the same CA, which may have expired.
func (c *certificate) provenHosts() []string {
	if c.secret.origin != c.Origin {
		return nil
	}
	return slices.DeleteFunc(c.ordered(), func(host string) bool { return !c.secret.covers([]string{host}) })
}

// skip leaves hosts that keep failing out of the next certificate, if the others would expire with
// them. It reports whether it has. That certificate is not current, so they are tried again after it.
func (c *certificate) skip(failed []string) bool {
	if !c.expiring() || c.Failures+c.Rejections < 2 {
		return false
	}
	ordered := c.ordered()
	rest := slices.DeleteFunc(slices.Clone(ordered), func(host string) bool { return slices.Contains(failed, host) })
	switch {
	case len(rest) == len(ordered):
		return false
	case !slices.ContainsFunc(rest, func(host string) bool { return c.secret.covers([]string{host}) }):
		c.Skipped = nil // all fail, so the cause is another
		return false
	}
	c.Skipped = slices.DeleteFunc(slices.Clone(c.Hosts), func(host string) bool { return slices.Contains(rest, host) })
	c.announce("HostsLeftOut", "the certificate expires soon, so it is renewed without "+strings.Join(c.Skipped, ", ")+": correct those hosts, or remove them")
	return true
}

// due reports whether a new certificate is needed now.
func (c *certificate) due() bool {
	if !c.current() {
		c.RenewAt, c.Digest = time.Time{}, ""
		return true
	}
	leaf := c.secret.leaf
	if c.Digest != c.secret.digest {
		c.Digest, c.RenewAt, c.NextInfo = c.secret.digest, leaf.NotAfter.Add(-c.lifetime()/3).UTC(), delay{}
		c.Step++
	}
	if c.Issuer == wire.IssuerPrivate && leaf.NotBefore.After(c.w.Now.Add(plan.MaxClockSkew)) {
		return true // signed while the clock was ahead
	}
	if left := c.RenewAt.Sub(c.w.Now); left > 0 {
		c.RequeueAfter(left)
		return false
	}
	issued := c.duplicates()
	return len(issued) == 0 || !c.waits(delay{issued[len(issued)-1], min(minAge, c.lifetime()/3)})
}

// readRenewalInfo moves the renewal into the window that the CA suggests. If the request fails,
// the time stays, and a later one tries again.
func (c *certificate) readRenewalInfo(a *account) {
	if c.waits(c.NextInfo) {
		return
	}
	result, done := c.run(task.RenewalInfo, func(t *task.Task) { t.Account, t.Current = a.Account, c.secret.stored.Data[corev1.TLSCertKey] })
	if !done {
		return
	}
	c.NextInfo = c.delay(min(max(cmp.Or(result.RetryAfter, infoInterval), minInfoInterval), maxInfoInterval))
	start, end := result.Window[0], result.Window[1]
	if result.Err != nil {
		c.announce("RenewalInfoUnavailable", result.Err.Error()+"; the time of the renewal stays")
	} else if end.After(start) && (c.RenewAt.Before(start) || c.RenewAt.After(end)) {
		c.RenewAt = start.Add(time.Duration(c.w.Rand.Int64N(int64(end.Sub(start))))).UTC()
		if latest := c.secret.leaf.NotAfter.Add(-c.lifetime() / 10); c.RenewAt.After(latest) {
			c.RenewAt = latest.UTC()
		}
	}
}
