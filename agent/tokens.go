package agent

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// maxTokenAge is when a token is renewed at the latest.
const maxTokenAge = 24 * time.Hour

// tokens asks the API for the tokens of service accounts that volumes of pods want. It keeps
// each one in memory, and renews it when four fifths of its life have passed: by this
// machine's monotonic clock or by the cluster time, whatever its wall clock says.
type tokens struct {
	request func(ctx context.Context, namespace, account string, r *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error)
	now     func() time.Time // the cluster time

	mu   sync.Mutex
	held map[tokenKey]heldToken // guarded by mu
}

// tokenKey says what a token is for. Volumes that want the same share it.
type tokenKey struct {
	pod      types.UID
	audience string
	seconds  int64
}

type heldToken struct {
	text      string
	due, ends time.Time
	// issued and dueDate are cluster times; zero if the server named no expiry.
	issued, dueDate time.Time
}

// outdated reports whether a step of the cluster time has made the token due, or one from the future.
func (t *tokens) outdated(h heldToken) bool {
	if h.issued.IsZero() {
		return false
	}
	now := t.now()
	return now.After(h.dueDate) || h.issued.Sub(now) > timeJump
}

func newTokens(c *client) *tokens {
	return &tokens{request: c.requestToken, now: func() time.Time { return c.time.now() }, held: map[tokenKey]heldToken{}}
}

// Token implements volume.Tokens. While no server gives a new token, the old one stays until
// its end.
func (t *tokens) Token(ctx context.Context, pod *corev1.Pod, p *corev1.ServiceAccountTokenProjection) (string, error) {
	held, err := t.get(ctx, pod, p)
	return held.text, err
}

// forDriver returns a token that a CSIDriver requests.
func (t *tokens) forDriver(ctx context.Context, pod *corev1.Pod, r storagev1.TokenRequest) (authenticationv1.TokenRequestStatus, error) {
	held, err := t.get(ctx, pod, &corev1.ServiceAccountTokenProjection{Audience: r.Audience, ExpirationSeconds: r.ExpirationSeconds})
	return authenticationv1.TokenRequestStatus{Token: held.text, ExpirationTimestamp: metav1.NewTime(held.ends)}, err
}

func (t *tokens) get(ctx context.Context, pod *corev1.Pod, p *corev1.ServiceAccountTokenProjection) (heldToken, error) {
	key := tokenKey{pod: pod.UID, audience: p.Audience}
	if p.ExpirationSeconds != nil {
		key.seconds = *p.ExpirationSeconds
	}
	now := time.Now()
	t.mu.Lock()
	old, ok := t.held[key]
	t.mu.Unlock()
	if ok && now.Before(old.due) && !t.outdated(old) {
		return old, nil
	}
	fresh, err := t.ask(ctx, pod, key)
	switch {
	case err == nil:
	case ok && now.Before(old.ends):
		return old, nil
	default:
		return heldToken{}, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.held, func(_ tokenKey, h heldToken) bool { return !now.Before(h.ends) }) // of pods that have gone
	t.held[key] = fresh
	return fresh, nil
}

func (t *tokens) ask(ctx context.Context, pod *corev1.Pod, key tokenKey) (heldToken, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
	}}
	if key.audience != "" {
		r.Spec.Audiences = []string{key.audience}
	}
	if key.seconds != 0 {
		r.Spec.ExpirationSeconds = &key.seconds
	}
	asked := time.Now()
	got, err := t.request(ctx, pod.Namespace, cmp.Or(pod.Spec.ServiceAccountName, "default"), r)
	if err != nil {
		return heldToken{}, err
	}
	if got.Status.Token == "" || got.Spec.ExpirationSeconds == nil {
		return heldToken{}, errors.New("the server's response has no token")
	}
	life := time.Duration(*got.Spec.ExpirationSeconds) * time.Second
	use := min(life*4/5, maxTokenAge)
	held := heldToken{text: got.Status.Token, due: asked.Add(use), ends: asked.Add(life)}
	if expires := got.Status.ExpirationTimestamp; !expires.IsZero() {
		held.issued, held.dueDate = expires.Add(-life), expires.Add(use-life)
	}
	return held, nil
}
