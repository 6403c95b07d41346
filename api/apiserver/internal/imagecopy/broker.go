// Package imagecopy lets a node get the image of one of its pods from other nodes. The server
// decides which digest a tag stands for, checks that the pod could have pulled the image, and
// relays the bytes. It stores nothing, and the receiving node verifies all content.
//
// Any node may lie about its images, so a tag gets a digest in only these ways:
//
//   - The pod names the digest, or its registry has just told it to the asking node.
//   - Two witnesses agree: two nodes that have the tag, or one and the record of an administrator's
//     import. If pods use the tag, one of them must run this digest, unless it is that record's.
//   - One node is enough if it gains nothing by a lie: it runs a pod with the same service account,
//     volumes and environment, the asking pod has no access to its host, and no pod or confirmed tag
//     disagrees. Such a digest is provisional: it serves one workload, and makes no new witness.
//   - The asking node has the tag itself, and a pod of the same revision has run that digest.
//
// For an image that a namespace has imported, only the namespace's catalog decides; see own.go.
package imagecopy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// Limits of one server. A search and a transfer each take a bounded amount of memory.
const (
	maxSearches, maxNodeSearches   = 16, 4
	maxTransfers, maxNodeTransfers = 16, 3

	searchesPerSecond = 50
	bytesPerSecond    = 100 << 20
)

// Config configures a Broker. All fields are required.
type Config struct {
	Store   *fsm.Store
	Index   *index.Index
	Decoder *resource.Decoder
	// Get sends a request to the agent of the URL's host; see tunnel.Tunnel.Get.
	Get func(context.Context, *url.URL) (*http.Response, error)
	// ReadIndex makes a round trip to a quorum of the servers.
	ReadIndex func(context.Context) error
	Logger    hclog.Logger
}

// Broker is safe for concurrent use. Its errors are never 502, 503 or 504: an agent would take
// those for a failure of this server.
type Broker struct {
	// A node has AskTimeout to respond. In a search it has only AskGrace after another has made an offer.
	// Tests change them before the first request.
	AskTimeout, AskGrace time.Duration

	cfg                  Config
	searches, transfers  *fairqueue.Limiter
	searchRate, byteRate *rate.Limiter
}

// New returns a Broker. It starts no goroutine.
func New(cfg Config) *Broker {
	return &Broker{
		AskTimeout: 2 * time.Second, AskGrace: 500 * time.Millisecond,
		cfg: cfg, searches: fairqueue.NewLimiter(maxSearches), transfers: fairqueue.NewLimiter(maxTransfers),
		searchRate: rate.NewLimiter(searchesPerSecond, searchesPerSecond), byteRate: rate.NewLimiter(bytesPerSecond, paceBytes),
	}
}

// Request is a request of the node that Pod is bound to. The caller has checked that.
type Request struct {
	Pod    *corev1.Pod
	Query  url.Values
	Header http.Header
}

func (r *Request) image() string { return r.Query.Get(wire.ImageParamName) }

func (r *Request) checkImage() error {
	if !names(r.Pod, r.image()) {
		return apierrors.NewForbidden(corev1.Resource("pods/images"), r.Pod.Name, fmt.Errorf("the pod has no image %.200q", r.image()))
	}
	return nil
}

// Find returns the digest of the pod's image, and the nodes from which it may get that.
func (b *Broker) Find(ctx context.Context, r Request) (wire.ImageSources, error) {
	release, err := acquire(b.searches, r.Pod.Spec.NodeName, maxNodeSearches)
	if err != nil {
		return wire.ImageSources{}, err
	}
	defer release()
	// It waits in its slot, so a node that asks without pause delays the others only a little.
	if err := b.searchRate.Wait(ctx); err != nil {
		return wire.ImageSources{}, err
	}
	q, err := b.question(r)
	if err != nil {
		return wire.ImageSources{}, err
	}
	if q.recorded, err = b.recorded(r.image()); err != nil {
		return wire.ImageSources{}, err
	}
	q.confined = confined(r.Pod)
	witnesses, err := b.witnesses(ctx, r.Pod, q.image)
	if err != nil {
		return wire.ImageSources{}, err
	}
	choice, err := choose(q, witnesses)
	if err != nil {
		return choice, noSource(cmp.Or(b.wrongArchitecture(r.Pod, q, witnesses), err))
	}
	return choice, nil
}

// wrongArchitecture explains an import that only nodes with another CPU have. It returns nil for any other image.
func (b *Broker) wrongArchitecture(pod *corev1.Pod, q *question, witnesses []witness) error {
	_, isImport := wire.ImageOwner(q.image)
	if (!isImport && len(q.recorded) == 0) || slices.ContainsFunc(witnesses, func(w witness) bool { return len(w.offers) > 0 }) {
		return nil
	}
	nodes, err := resource.List[*corev1.Node](b.cfg.Decoder, b.cfg.Store.View(), "nodes", "")
	if err != nil {
		return err
	}
	var own, other string
	holders := map[string]bool{} // by architecture
	for _, node := range nodes {
		architecture := node.Status.NodeInfo.Architecture
		if node.Name == pod.Spec.NodeName {
			own = architecture
		}
		if listedDigest(node, wire.ShortImageName(q.image)) != "" {
			holders[architecture], other = true, architecture
		}
	}
	if other == "" || holders[own] {
		return nil
	}
	const text = "only nodes with an %s CPU have the image, and node %s has an %s CPU: give the pod the nodeSelector %s: %[1]s, " +
		"or build the image with `--platform linux/%[1]s,linux/%[3]s`"
	return fmt.Errorf(text, other, pod.Spec.NodeName, own, corev1.LabelArchStable)
}

// Recorded says whether the pod's image is an import. It asks no node.
func (b *Broker) Recorded(r Request) (imported.Record, error) {
	if err := r.checkImage(); err != nil {
		return imported.Record{}, err
	}
	if _, reserved := wire.ImageOwner(r.image()); reserved {
		return b.resolveOwn(r)
	}
	digests, err := b.recorded(r.image())
	return imported.Record{Recorded: len(digests) > 0}, err
}

// acquire takes one of a node's concurrency slots.
func acquire(slots *fairqueue.Limiter, node string, limit int64) (release func(), err error) {
	if slots.TryAcquire(node, 1) {
		if slots.HeldBy(node) <= limit {
			return func() { slots.Release(node, 1) }, nil
		}
		slots.Release(node, 1)
	}
	return nil, apierrors.NewTooManyRequests("the server has too many image copies in flight", 1)
}

func noSource(cause error) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusConflict, Reason: metav1.StatusReasonConflict, Message: cause.Error(),
	}}
}

// question takes the pod's credentials from its Secrets, not from the node's word.
func (b *Broker) question(r Request) (*question, error) {
	if err := r.checkImage(); err != nil {
		return nil, err
	}
	if _, reserved := wire.ImageOwner(r.image()); reserved {
		return b.ownQuestion(r)
	}
	q := &question{
		image:  r.image(),
		digest: r.Query.Get(wire.ImageParamDigest), importedOnly: r.Query.Get(wire.ImageParamImported) == "true", siblingsOnly: r.Query.Get(wire.ImageParamSiblings) == "true",
	}
	if _, digest, pinned := strings.Cut(r.image(), "@"); pinned {
		q.digest = digest
	}
	ids := r.Header.Values(wire.HeaderNodeCredentials)
	q.credentials = slices.DeleteFunc(slices.Clone(ids[:min(len(ids), 64)]), func(id string) bool { return !wire.IsNodeCredentialID(id) })
	for _, ref := range r.Pod.Spec.ImagePullSecrets[:min(len(r.Pod.Spec.ImagePullSecrets), 64)] {
		secret, found, err := resource.Get[*corev1.Secret](b.cfg.Decoder, b.cfg.Store.View(), "secrets", r.Pod.Namespace, ref.Name)
		if err != nil {
			return nil, err
		}
		if found {
			q.credentials = append(q.credentials, wire.SecretCredentialIDs(secret)...)
		}
	}
	return q, nil
}

// recorded returns the digests that an administrator has imported under a name.
func (b *Broker) recorded(image string) (digests []string, err error) {
	all, err := importlist.OfAdministrators(b.cfg.Store.View())
	for _, i := range all {
		if wire.ShortImageName(i.Stored()) == wire.ShortImageName(image) {
			digests = append(digests, i.Digest)
		}
	}
	return digests, err
}
