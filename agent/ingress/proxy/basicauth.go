package proxy

import (
	"crypto/sha256"
	"hash/maphash"
	"net/http"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/ingress/proxy/internal/htpasswd"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// wrongPasswords is how often one client may guess the password of one user at one route.
var wrongPasswords = routetable.Rate{Interval: time.Second + 1, Burst: 20} // no annotation has this interval

// allWrongPasswords is the same for all user names together. It keeps invented names from flushing the limiter.
var allWrongPasswords = routetable.Rate{Interval: time.Second/10 + 1, Burst: 200}

// passwordChecker keeps hashing from taking the CPU. Good passwords are cached. Other checks run on at most
// half of the cores, and one at a time for each namespace. It is safe for concurrent use.
type passwordChecker struct {
	seed       maphash.Seed
	namespaces [64]chan struct{} // by the hash of the name
	cores      chan struct{}

	mu   sync.Mutex
	good cache[passwordDigest, bool]
	// wrong is by client, so that no response tells what others have tried.
	wrong cache[guess, bool]
}

// passwordDigest stands for a stored hash and the credentials that were tried for it.
type passwordDigest = [sha256.Size]byte

type guess struct {
	client netip.Addr
	digest passwordDigest
}

// isWrong looks up a guess. With add, it stores it.
func (c *passwordChecker) isWrong(g guess, add bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if add {
		c.wrong.set(g, true)
	}
	return c.wrong.get(g)
}

func newPasswordChecker() *passwordChecker {
	c := &passwordChecker{seed: maphash.MakeSeed(), cores: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
	for i := range c.namespaces {
		c.namespaces[i] = make(chan struct{}, 1)
	}
	return c
}

// isGood looks up the digest of a hash and a password. With add, it stores it.
func (c *passwordChecker) isGood(digest passwordDigest, add bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	good := add || c.good.get(digest)
	if good {
		c.good.set(digest, true)
	}
	return good
}

func (x *accessCheck) checkPassword(a *routetable.BasicAuth) denial {
	users := x.routes.passwords.Get(a.Passwords)
	if len(users) == 0 {
		return x.broken(http.StatusServiceUnavailable, "This route has no usable passwords. Its owner finds the reason with sheepctl describe.")
	}
	user, password, given := x.request.BasicAuth()
	status := http.StatusUnauthorized
	if given {
		namespace, _, _ := strings.Cut(a.Passwords, "/")
		status = x.verify(namespace, user, users[user], password)
	}
	switch status {
	case http.StatusOK:
		return nil
	case http.StatusTooManyRequests:
		return x.deny(status, "Too many wrong passwords came from your address.")
	case statusClientGone:
		return x.deny(status, "The client closed the connection.")
	}
	return func() {
		realm := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(a.Realm)
		x.Header().Set("WWW-Authenticate", `Basic realm="`+realm+`"`)
		x.fail(http.StatusUnauthorized, routetable.NeedsPassword)
	}
}

// verify returns the status for a password. hash is empty for an unknown user, whom no status gives away.
//
// Many people may share an address. So guesses count for each user, and a script that repeats an outdated
// password uses up a limit of its own.
func (x *accessCheck) verify(namespace, user, hash, password string) int {
	c, rates := x.server.passwords, &x.server.rates
	try := guess{clientKey(x.client.ip), sha256.Sum256([]byte(hash + "\n" + user + ":" + password))}
	guesses := rateKey{routeClient: x.routeClient(), Rate: wrongPasswords, user: maphash.String(c.seed, user)}
	total := rateKey{routeClient: x.routeClient(), Rate: allWrongPasswords}
	repeats := guesses
	repeats.repeated = true
	// known returns 0 if the password must be hashed.
	known := func() int {
		switch {
		case c.isWrong(try, false):
			if rates.take(repeats, time.Now()) {
				return http.StatusUnauthorized
			}
			return http.StatusTooManyRequests
		case !rates.admits(guesses, time.Now()), !rates.admits(total, time.Now()):
			return http.StatusTooManyRequests // before the cache, which would tell which guess is right
		case c.isGood(try.digest, false):
			return http.StatusOK
		}
		return 0
	}
	if status := known(); status != 0 {
		return status
	}
	queue := c.namespaces[maphash.String(c.seed, namespace)%uint64(len(c.namespaces))]
	for _, slots := range []chan struct{}{queue, c.cores} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-x.request.Context().Done():
			return statusClientGone
		}
	}
	if status := known(); status != 0 { // from the requests that were ahead in the queue
		return status
	}
	if c.isGood(try.digest, htpasswd.Matches(hash, password)) {
		return http.StatusOK
	}
	c.isWrong(try, true)
	rates.take(guesses, time.Now())
	rates.take(total, time.Now())
	return http.StatusUnauthorized
}
