package issuer

import (
	"fmt"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
)

// The cluster's own limits on orders. They are below those of Let's Encrypt (300 orders in 3 hours,
// and 5 certificates for the same names in a week), so that no tenant uses those up.
const (
	orderWindow = 3 * time.Hour
	// maxOrders includes renewals. First orders stop at maxFirstOrders, and leave them the rest.
	maxOrders, maxFirstOrders, maxNamespaceOrders = 280, 200, 100

	maxDuplicates   = 5
	duplicateWindow = 7 * 24 * time.Hour
	// maxHistory is how many issuances a record keeps.
	maxHistory = 4 * maxDuplicates

	// maxChallenges keeps their ConfigMap below 1 MiB.
	maxChallenges, maxNamespaceChallenges = 1000, 2 * maxHosts
)

// withinLimits reports whether an order may be placed now, or else reports the limit.
func (c *certificate) withinLimits(a *account) bool {
	if c.LimitOrigin == c.Origin && c.waits(c.Limit) {
		c.block(problem{reasonRateLimited, fmt.Sprintf("%v; next order at %s", task.ErrRateLimited, c.w.AdjustTime(c.Limit.Since).Add(c.Limit.For).UTC().Format(time.RFC3339))})
		return false
	}
	var all, own []time.Time
	for _, o := range a.Orders {
		if all = append(all, o.At); o.Namespace == c.Namespace {
			own = append(own, o.At)
		}
	}
	limit, window := maxFirstOrders, duplicateWindow
	if c.current() || c.expiring() { // short-lived certificates are renewed more often
		limit, window = maxOrders, min(window, c.lifetime())
	}
	return c.below(all, limit, orderWindow, "orders of this cluster") &&
		c.below(own, maxNamespaceOrders, orderWindow, "orders of this namespace") &&
		c.below(c.duplicates(), maxDuplicates, window, "certificates for "+c.names())
}

// below reports whether fewer than limit of the times, oldest first, are within the window.
func (c *certificate) below(times []time.Time, limit int, window time.Duration, what string) bool {
	if len(times) < limit || !c.waits(delay{times[len(times)-limit], window}) {
		return true
	}
	next := c.w.AdjustTime(times[len(times)-limit]).Add(window)
	c.block(problem{reasonRateLimited, fmt.Sprintf("the limit of %d %s in %v is reached; next order at %s", limit, what, window, next.UTC().Format(time.RFC3339))})
	return false
}

// hasSlot reports whether an attempt may begin beside the unfinished ones.
func (c *certificate) hasSlot() bool {
	if c.challenging[""]+len(c.Hosts) <= maxChallenges && c.challenging[c.Namespace]+len(c.Hosts) <= maxNamespaceChallenges &&
		!slices.ContainsFunc(c.Hosts, func(host string) bool { return c.ordering[host] }) {
		return true
	}
	c.RequeueAfter(c.w.Config.NamespacePeriod)
	return false
}

// reserve counts an unfinished attempt.
func (p *pass) reserve(r record) {
	p.challenging[""] += len(r.Hosts)
	p.challenging[r.Namespace] += len(r.Hosts)
	for _, host := range r.Hosts {
		p.ordering[host] = true
	}
}
