package distribution

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/shepherd-project/shepherd/api/base/backoff"
)

const (
	// Without Retry-After, a cooldown doubles from firstCooldown to maxBackoff.
	firstCooldown, maxBackoff = 15 * time.Second, 5 * time.Minute
	// maxRetryAfter is the length of Docker Hub's quota window.
	maxRetryAfter = 6 * time.Hour
	// plainTTL is how long HTTPS is not tried again where only HTTP worked. A filtered port 443
	// would otherwise cost each container start a connect timeout.
	plainTTL = 10 * time.Minute
)

// ErrCooldown is part of the error while a registry has asked for a pause.
var ErrCooldown = errors.New("no further request before")

// State is what the pulls of a node share. It is bounded in size and safe for concurrent use.
type State struct {
	manifests *lru.Cache[string, []byte]    // by account, repository and digest
	plain     *lru.Cache[string, time.Time] // by host
	secure    *lru.Cache[string, bool]      // true by host, once it has spoken TLS

	mu         sync.Mutex                        // guards the values
	cooldowns  *lru.Cache[string, *cooldown]     // by Client.limitKey
	retryLocks *lru.Cache[string, chan struct{}] // retrier.lock by account
	loads      *lru.Cache[string, *hostLoad]     // by scheme and host
}

// cooldown is a registry's request to leave a repository alone.
type cooldown struct {
	status  int
	until   time.Time
	backoff time.Duration
	heads   bool            // HEAD is limited too
	images  map[string]bool // known to need more than a HEAD
}

// NewState returns an empty State.
func NewState() *State {
	return &State{
		manifests: newCache[[]byte](64), plain: newCache[time.Time](256), secure: newCache[bool](256),
		cooldowns: newCache[*cooldown](1024), retryLocks: newCache[chan struct{}](1024), loads: newCache[*hostLoad](256),
	}
}

func newCache[T any](size int) *lru.Cache[string, T] {
	cache, err := lru.New[string, T](size)
	if err != nil {
		panic(err) // only for a size that is not positive
	}
	return cache
}

// lookup returns the zero value for a key that the cache lacks.
func lookup[T any](cache *lru.Cache[string, T], key string) T {
	value, _ := cache.Get(key)
	return value
}

func (s *State) manifest(key string) []byte          { return lookup(s.manifests, key) }
func (s *State) addManifest(key string, data []byte) { s.manifests.Add(key, data) }

func (s *State) hasTLS(host string) bool { return lookup(s.secure, host) }
func (s *State) setHasTLS(host string)   { s.secure.Add(host, true) }

func (s *State) isPlain(host string) bool { return time.Now().Before(lookup(s.plain, host)) }

func (s *State) setPlain(host string, plain bool) {
	if plain {
		s.plain.Add(host, time.Now().Add(plainTTL))
	} else {
		s.plain.Remove(host)
	}
}

// limitKey is the scope of a cooldown. A registry does not say what it has limited, and one
// repository's limit must not delay the others.
func (c *Client) limitKey() string { return c.account + " " + c.repo.Name }

// admit refuses a request during a cooldown. If the registry limits only downloads, a cached image
// may still be revalidated: an exhausted quota must not keep its containers from restarting.
func (s *State) admit(c *Client, revalidation bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	cd, image := lookup(s.cooldowns, c.limitKey()), c.repo.Name+":"+c.reference
	if cd == nil || !time.Now().Before(cd.until) || revalidation && !cd.heads && !cd.images[image] {
		return nil
	}
	if len(cd.images) < 256 {
		cd.images[image] = true
	}
	return cd.err()
}

// coolDown starts the cooldown that resp asks for, and returns its error.
func (s *State) coolDown(c *Client, resp *http.Response, head bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	cd := lookup(s.cooldowns, c.limitKey())
	if cd == nil || !now.Before(cd.until) {
		delay := firstCooldown
		if cd != nil && now.Sub(cd.until) < maxBackoff {
			delay = backoff.Exponential{Base: firstCooldown, Limit: maxBackoff}.Next(cd.backoff)
		}
		cd = &cooldown{backoff: delay, images: map[string]bool{}}
		s.cooldowns.Add(c.limitKey(), cd)
	}
	if until := now.Add(retryAfter(resp.Header, now, cd.backoff)); until.After(cd.until) {
		cd.until = until
	}
	cd.status, cd.heads, cd.images[c.repo.Name+":"+c.reference] = resp.StatusCode, cd.heads || head, true
	return cd.err()
}

func (cd *cooldown) err() error {
	remedy := ""
	if cd.status == http.StatusTooManyRequests {
		remedy = "; credentials or a mirror may raise the rate limit"
	}
	return fmt.Errorf("the registry returned %d %s: %w %s%s", cd.status, http.StatusText(cd.status), ErrCooldown, cd.until.UTC().Format(time.RFC3339), remedy)
}

// retryAfter reads seconds or a date. A date counts from the registry's own clock.
func retryAfter(h http.Header, now time.Time, fallback time.Duration) time.Duration {
	value := h.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	at, err := http.ParseTime(value)
	if err != nil {
		return fallback
	}
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		now = date
	}
	return min(max(at.Sub(now), 0), maxRetryAfter)
}
