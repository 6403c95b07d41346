package deleted

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// Window is how long before its namespace an object may be deleted, and still be a part of the last state.
	Window = 10 * time.Minute
	// maxRecent limits the memory for the objects of all namespaces, in bytes.
	maxRecent = 16 << 20

	helmNamespace    = "meta.helm.sh/release-namespace"
	helmSecretPrefix = "sh.helm.release.v1."
)

// recent has the objects that were deleted within the Window, as they were before their deletion began.
type recent struct {
	pages map[string]*page // by namespace
	bytes int
	swept time.Time
}

type page struct {
	departures []departure // in their order
	uids       map[string]bool
	bytes      int
	// dropped is when the page was last emptied for lack of memory.
	dropped time.Time
	// closed says that the namespace is being deleted.
	closed bool
}

type departure struct {
	Object
	revision uint64
	owners   []string // UIDs
	// beginsUninstall says that it is the Secret of a Helm release, which `helm uninstall` changes first.
	beginsUninstall bool
}

func sizeOf(o *fsm.Object) int {
	const overhead = 512
	return len(o.Data) + overhead
}

func metaOf(o *fsm.Object) (metav1.Object, error) {
	decoded, err := resource.Decode(o)
	if err != nil {
		return nil, err
	}
	return decoded.(metav1.Object), nil
}

func ownersOf(o *fsm.Object) (uids []string, _ error) {
	if owned, err := resource.HasOwners(o); !owned {
		return nil, err
	}
	meta, err := metaOf(o)
	if err != nil {
		return nil, err
	}
	for _, ref := range meta.GetOwnerReferences() {
		uids = append(uids, string(ref.UID))
	}
	return uids, nil
}

// isRestorable is false for what no restore creates.
func isRestorable(key fsm.Key) bool {
	return !key.Internal() && key.Resource != "events" && key.Resource != "leases.coordination.k8s.io"
}

// namespaceOf returns the namespace that an object is in, or that a cluster-wide object serves. It may be "".
func namespaceOf(o *fsm.Object) (string, error) {
	if o.Key.Namespace != "" {
		return o.Key.Namespace, nil
	}
	meta, err := metaOf(o)
	if err != nil {
		return "", err
	}
	if volume, isVolume := meta.(*corev1.PersistentVolume); isVolume && volume.Spec.ClaimRef != nil {
		return volume.Spec.ClaimRef.Namespace, nil
	}
	return meta.GetAnnotations()[helmNamespace], nil
}

// helmRelease returns the name of the release of which an object is a revision, or "".
func helmRelease(key fsm.Key) string {
	name, isRevision := strings.CutPrefix(key.Name, helmSecretPrefix)
	if key.Resource != "secrets" || !isRevision {
		return ""
	}
	return name[:max(0, strings.LastIndex(name, ".v"))]
}

// beginsDeletion reports whether Prev is the last state of an object that was not being deleted.
func beginsDeletion(e fsm.Event) bool {
	return e.Prev != nil && !e.Prev.Deleting && (e.Deleted || e.Object.Deleting)
}

// beginsUninstall recognizes the first write of `helm uninstall`. Helm cannot upgrade a release with that status, so
// the earlier version of its Secret is the one to restore.
func beginsUninstall(e fsm.Event) (bool, error) {
	if e.Prev == nil || helmRelease(e.Object.Key) == "" {
		return false, nil
	}
	meta, err := metaOf(e.Object)
	if err != nil {
		return false, err
	}
	return meta.GetLabels()["status"] == "uninstalling", nil
}

func (r *recent) page(namespace string) *page {
	if r.pages[namespace] == nil {
		r.pages[namespace] = &page{uids: map[string]bool{}}
	}
	return r.pages[namespace]
}

// add remembers the object that an event begins to delete. An object with owners counts only if it follows one of
// them. Otherwise its controller has replaced it.
func (r *recent) add(e fsm.Event, at time.Time) error {
	o := e.Prev
	namespace, err := namespaceOf(o)
	if namespace == "" {
		return err
	}
	known := r.pages[namespace]
	if known != nil && (known.closed || known.uids[o.UID]) {
		return nil
	}
	if owned, err := resource.HasOwners(o); err != nil || (owned && known == nil) {
		return err // most deletions are those of pods, and end here
	}
	owners, err := ownersOf(o)
	if err != nil {
		return err
	}
	p := r.page(namespace)
	if len(owners) > 0 && !slices.ContainsFunc(owners, func(uid string) bool { return p.uids[uid] }) {
		return nil
	}
	p.departures = append(p.departures, departure{
		Object: Object{Object: o, Deleted: at}, revision: e.Revision, owners: owners, beginsUninstall: !beginsDeletion(e),
	})
	p.uids[o.UID] = true
	p.bytes += sizeOf(o)
	r.bytes += sizeOf(o)
	r.trim(at)
	return nil
}

// trim forgets what is older than the Window. If that is not enough, the namespace that has deleted the most pays.
func (r *recent) trim(now time.Time) {
	if r.bytes <= maxRecent && now.Sub(r.swept).Abs() < time.Minute {
		return
	}
	r.swept = now
	var largest *page
	for namespace, p := range r.pages {
		expired := 0
		for expired < len(p.departures) && now.Sub(p.departures[expired].Deleted) > Window {
			expired++
		}
		r.forget(p, expired)
		if len(p.departures) == 0 && !p.closed && now.Sub(p.dropped) > Window {
			delete(r.pages, namespace)
		}
		if largest == nil || p.bytes > largest.bytes {
			largest = p
		}
	}
	if r.bytes > maxRecent {
		r.forget(largest, len(largest.departures))
		largest.dropped = now
	}
}

// forget removes a page's first n departures.
func (r *recent) forget(p *page, n int) {
	for _, d := range p.departures[:n] {
		delete(p.uids, d.UID)
		p.bytes -= sizeOf(d.Object.Object)
		r.bytes -= sizeOf(d.Object.Object)
	}
	p.departures = slices.Delete(p.departures, 0, n)
}

// close ends a namespace's page at the beginning of its deletion.
func (r *recent) close(namespace string) {
	p := r.page(namespace)
	r.forget(p, len(p.departures))
	p.closed = true
}

// departuresBefore returns the deleted objects that belong to the last state of a namespace. view has the namespace
// before its deletion, which began at a time.
func (p *page) departuresBefore(view *fsm.View, namespace *fsm.Object, at time.Time) (departures []departure) {
	last := map[fsm.Key]string{} // the UID that had each name last
	for _, d := range p.departures {
		last[d.Key] = d.UID
	}
	installed := map[string]uint64{} // the revision at which each Helm release was last installed or upgraded
	for secret := range view.List("secrets", namespace.Key.Name) {
		if release := helmRelease(secret.Key); release != "" {
			installed[release] = max(installed[release], secret.Created)
		}
	}
	taken := map[string]bool{}
	for _, d := range p.departures {
		present := view.Get(d.Key)
		isReplaced := last[d.Key] != d.UID || (present != nil && present.UID != d.UID)
		isOldRelease := installed[helmRelease(d.Key)] > d.revision
		isOfPredecessor := d.Key.Namespace != "" && d.Created < namespace.Created
		isOrphan := len(d.owners) > 0 && !slices.ContainsFunc(d.owners, func(uid string) bool { return taken[uid] })
		if at.Sub(d.Deleted) > Window || isReplaced || isOldRelease || isOfPredecessor || isOrphan {
			continue
		}
		taken[d.UID] = true
		departures = append(departures, d)
	}
	return departures
}
