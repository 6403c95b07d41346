package proxy

import (
	"crypto/sha256"
	"hash/maphash"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/internal/proxy/internal/htpasswd"
	"github.com/shepherd-project/shepherd/api/routetable"
)

// wrongPasswords is how often one client may guess at one route.
var wrongPasswords = routetable.Rate{Interval: time.Second + 1, Burst: 20} // no annotation has this interval

// passwordChecker keeps hashing from taking the CPU. Good passwords are cached. Other checks run on at most
// half of the cores, and one at a time for each namespace. It is safe for concurrent use.
type passwordChecker struct {
	seed       maphash.Seed
	namespaces [64]chan struct{} // by the hash of the name
	cores      chan struct{}

	mu   sync.Mutex
	good cache[[sha256.Size]byte, bool]
}

func newPasswordChecker() *passwordChecker {
	c := &passwordChecker{seed: maphash.MakeSeed(), cores: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
	for i := range c.namespaces {
		c.namespaces[i] = make(chan struct{}, 1)
	}
	return c
}

// isGood looks up the digest of a hash and a password. With add, it stores it.
func (c *passwordChecker) isGood(digest [sha256.Size]byte, add bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	good := add || c.good.get(digest)
	if good {
		c.good.set(digest, true)
	}
	return good
}

func (x *exchange) checkPassword(a *routetable.BasicAuth) denial {
	users := x.routes.passwords[a.Passwords]
	if len(users) == 0 {
		return x.deny(http.StatusServiceUnavailable, "This route has no usable passwords. Its owner finds the reason with sheepctl describe.")
	}
	ask := func() {
		x.Header().Set("WWW-Authenticate", `Basic realm="`+strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(a.Realm)+`"`)
		x.fail(http.StatusUnauthorized, routetable.NeedsPassword)
	}
	user, password, given := x.request.BasicAuth()
	if !given {
		return ask
	}
	// The limit comes before the cache, which would otherwise tell which guess is right.
	c, guesses := x.server.passwords, rateKey{x.routeClient(), wrongPasswords}
	tooMany := x.deny(http.StatusTooManyRequests, "Too many wrong passwords came from your address.")
	if !x.server.rates.admits(guesses, time.Now()) {
		return tooMany
	}
	digest := sha256.Sum256([]byte(users[user] + "\n" + password))
	if c.isGood(digest, false) {
		return nil
	}
	namespace, _, _ := strings.Cut(a.Passwords, "/")
	for _, slots := range []chan struct{}{c.namespaces[maphash.String(c.seed, namespace)%uint64(len(c.namespaces))], c.cores} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-x.request.Context().Done():
			return x.deny(statusClientGone, "The client closed the connection.")
		}
	}
	if !x.server.rates.admits(guesses, time.Now()) { // its requests ahead in the queue have failed
		return tooMany
	}
	if c.isGood(digest, false) || c.isGood(digest, htpasswd.Matches(users[user], password)) {
		return nil
	}
	x.server.rates.take(guesses, time.Now())
	return ask
}
