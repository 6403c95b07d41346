package imports

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// PathChange is that of the requests that a server forwards to the leader. No client reaches it.
	PathChange = wire.PathPrefix + "image-catalog"
	// PathRestore is PathChange for a restoration, which a leader of v0.11.0 must refuse.
	PathRestore = PathChange + "/restore"
	// maxItems limits a catalog, which is one object of the store.
	maxItems = 300
	// maxPlans is how often the leader tries a change that loses to others.
	maxPlans = 16
	// catalogUID is that of all catalogs in the store. Their revisions guard the writes.
	catalogUID = "images"
)

// change is one change of a catalog. Each can be applied twice, so it needs no request ID.
type change struct {
	Namespace string `json:"namespace"`
	// UID is that of the namespace in which the request was authorized.
	UID  string `json:"uid"`
	User string `json:"user"`

	Stored  *imported.Item    `json:"stored,omitempty"`
	Release *imported.Release `json:"release,omitempty"`
	Remove  []imported.Name   `json:"remove,omitempty"`

	Restoration *imported.Restoration `json:"restoration,omitempty"`

	// Lost are unused items that no node has. Unused are those that give way in a full catalog, in their order.
	Lost   []imported.Name `json:"lost,omitempty"`
	Unused []imported.Name `json:"unused,omitempty"`
}

func refusal(code int32, reason metav1.StatusReason, format string, args ...any) error {
	status := metav1.Status{Status: metav1.StatusFailure, Code: code, Reason: reason, Message: fmt.Sprintf(format, args...)}
	return &apierrors.StatusError{ErrStatus: status}
}

func conflict(format string, args ...any) error {
	return refusal(http.StatusConflict, metav1.StatusReasonConflict, format, args...)
}

func unknownImage(namespace, image string) error {
	const text = "namespace %s has no image %.300s: see `sheepctl image list -n %[1]s`"
	return refusal(http.StatusNotFound, metav1.StatusReasonNotFound, text, namespace, image)
}

func tooMany(namespace string) error {
	const text = "namespace %s may have %d imported images, and too few of them are unused: see `sheepctl image list -n %[1]s`"
	return refusal(http.StatusForbidden, metav1.StatusReasonForbidden, text, namespace, maxItems)
}

// checkRelease refuses bad names, and the move of a tag that is in use.
func checkRelease(r *imported.Release, namespace string, catalog imported.Catalog, used uses) error {
	if len(r.Tags) == 0 {
		return apierrors.NewBadRequest("the import names no image")
	}
	for _, image := range slices.Sorted(maps.Keys(r.Tags)) {
		name := imported.ParseName(image)
		if err := name.Check(namespace); err != nil {
			return apierrors.NewBadRequest(err.Error())
		}
		if name.Tag == "" || !imported.IsDigest(r.Tags[image]) {
			return apierrors.NewBadRequest(fmt.Sprintf("image %s needs a tag and a SHA-256 digest: tag it, and save it again", name))
		}
		present, found := catalog.Find(name)
		moves := found && present.Digest != r.Tags[image]
		if users := used[name]; moves && len(users) > 0 && !r.Overwrite {
			return conflict("%v", imported.InUse(image, users))
		}
	}
	return nil
}

// apply changes a catalog, or refuses the whole change.
func (c *change) apply(catalog *imported.Catalog, used uses, now time.Time) (outcome, error) {
	before := imported.Catalog{Items: slices.Clone(catalog.Items)}
	if err := c.edit(catalog, used, now); err != nil {
		return outcome{}, err
	}
	limit := max(maxItems, len(before.Items))
	removed := c.giveWay(catalog, used, limit, now)
	if len(catalog.Items) > limit {
		return outcome{}, tooMany(c.Namespace)
	}
	return outcome{Moves: catalog.MovesSince(before), Removed: removed}, nil
}

func (c *change) edit(catalog *imported.Catalog, used uses, now time.Time) error {
	if c.Stored != nil {
		item := *c.Stored
		item.Imported, item.User = now, c.User
		catalog.Add(item)
	}
	if c.Release != nil {
		if err := c.tag(catalog, used, now); err != nil {
			return err
		}
	}
	if c.Restoration != nil {
		catalog.Restore(*c.Restoration)
	}
	for _, name := range c.Remove {
		for _, item := range slices.Clone(catalog.Items) {
			if !item.Matches(name) {
				continue
			}
			if users := used.needing(item, *catalog); len(users) > 0 {
				return conflict("image %s is in use by %s: change or delete those first", item.Name(), imported.Some(users))
			}
			catalog.Remove(item.Name())
		}
	}
	return nil
}

func (c *change) tag(catalog *imported.Catalog, used uses, now time.Time) error {
	if err := checkRelease(c.Release, c.Namespace, *catalog, used); err != nil {
		return err
	}
	for _, image := range slices.Sorted(maps.Keys(c.Release.Tags)) {
		name, digest := imported.ParseName(image), c.Release.Tags[image]
		item, stored := catalog.Find(imported.Name{Repository: name.Repository, Digest: digest})
		if !stored || item.Digest != digest {
			return conflict("no node has stored the build %s of image %s: repeat the import", digest, image)
		}
		item.Tag, item.Imported, item.User = name.Tag, now, c.User
		catalog.SetTag(item)
	}
	return nil
}

// Tag is imported.StepTag.
func (s *Service) Tag(ctx context.Context, view *fsm.View, namespace, user string, r imported.Release) ([]imported.Move, error) {
	catalog, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return nil, err
	}
	r = imported.Release{Tags: r.Tags, Overwrite: r.Overwrite}
	c := change{Namespace: namespace, UID: catalog.UID, User: user, Release: &r}
	if err := s.planRemovals(ctx, &c, len(r.Tags), nil); err != nil {
		return nil, err
	}
	result, err := s.forward(ctx, c)
	return result.Moves, err
}

// Restore is imported.StepRestore.
func (s *Service) Restore(ctx context.Context, view *fsm.View, namespace string, r imported.Restoration) error {
	catalog, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return err
	}
	for _, item := range r.Items {
		if err := cmp.Or(item.Name().Check(namespace), item.Build().Check(namespace)); err != nil {
			return apierrors.NewBadRequest(err.Error())
		}
	}
	_, err = s.forward(ctx, change{Namespace: namespace, UID: catalog.UID, Restoration: &r})
	return err
}

// inherited returns the items of the catalog that is kept for a deleted namespace, if that is the one to restore.
func (c *change) inherited(view *fsm.View) ([]imported.Item, error) {
	o := view.Get(keyOf(c.Namespace))
	if c.Restoration == nil || o == nil {
		return nil, nil
	}
	kept, err := imported.DecodeCatalog(o.Data)
	if kept.UID != c.Restoration.UID {
		return nil, err
	}
	return kept.Items, nil
}

// Remove deletes images from a catalog, or none if one is unknown or in use. It then frees their space on the nodes that
// respond, and leaves the others to the collection.
func (s *Service) Remove(ctx context.Context, view *fsm.View, namespace string, images []string) error {
	before, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return err
	}
	if len(images) == 0 {
		return apierrors.NewBadRequest("the request names no image")
	}
	c := change{Namespace: namespace, UID: before.UID}
	for _, image := range images {
		name := imported.ParseName(image)
		if _, found := before.Find(name); !found {
			return unknownImage(namespace, image)
		}
		c.Remove = append(c.Remove, name)
	}
	if _, err := s.forward(ctx, c); err != nil {
		return err
	}
	if err := s.free(ctx, namespace, before.Builds()); err != nil {
		s.Logger.Warn("removed images stay on some nodes until they are collected", "namespace", namespace, "error", err)
	}
	return nil
}

// forward has the leader make a change.
func (s *Service) forward(ctx context.Context, c change) (result outcome, err error) {
	body, err := json.Marshal(c)
	if err != nil {
		return result, err
	}
	req := &wire.Request{Method: http.MethodPost, Path: PathChange, Body: body}
	if c.Restoration != nil {
		req.Path = PathRestore
	}
	resp, err := s.Consensus.Forward(ctx, req)
	if err != nil {
		return result, apierrors.NewServiceUnavailable("the images may or may not have been changed; repeat the command: " + err.Error())
	}
	if resp.Status != http.StatusOK {
		return result, apierrors.NewServiceUnavailable("the leader has not changed the images: it is busy; repeat the command")
	}
	if err := json.Unmarshal(resp.Body, &result); err != nil {
		return result, err
	}
	if result.Refusal != nil {
		return result, &apierrors.StatusError{ErrStatus: *result.Refusal}
	}
	if len(result.Removed) > 0 {
		s.Logger.Info("unused imported images have given way to a new one", "images", result.Removed)
	}
	return result, nil
}

// outcome is the leader's response to a change.
type outcome struct {
	Moves   []imported.Move `json:"moves"`
	Removed []string        `json:"removed,omitempty"`
	Refusal *metav1.Status  `json:"refusal,omitempty"`
}

// HandleForwarded is the leader's half of a change.
func (s *Service) HandleForwarded(ctx context.Context, req *wire.Request) *wire.Response {
	var c change
	if err := json.Unmarshal(req.Body, &c); err != nil {
		return wire.Refusal(http.StatusBadRequest, "the change is malformed: "+err.Error())
	}
	for range maxPlans {
		term, leading := s.Consensus.Leadership()
		if !leading {
			break
		}
		cmd, planned, err := s.planChange(s.Store.View(), &c)
		if err != nil {
			return respond(outcome{Refusal: statusOf(err)})
		}
		cmd.Term = term
		result, err := s.Consensus.Propose(ctx, cmd)
		if err != nil {
			s.Logger.Debug("a change of images was not stored", "error", err)
			break
		}
		if result.Code == fsm.OK {
			return respond(planned)
		}
	}
	return &wire.Response{NotLeader: true} // the sender asks again
}

func statusOf(err error) *metav1.Status {
	refused, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		refused = apierrors.NewInternalError(err)
	}
	return &refused.ErrStatus
}

func respond(result outcome) *wire.Response {
	body, err := json.Marshal(result)
	if err != nil {
		return wire.Refusal(http.StatusInternalServerError, err.Error())
	}
	return &wire.Response{Status: http.StatusOK, Body: body}
}

func (s *Service) planChange(view *fsm.View, c *change) (cmd fsm.Command, result outcome, err error) {
	catalog, err := Catalog(s.Decoder, view, c.Namespace)
	if err != nil {
		return cmd, result, err
	}
	namespace := view.Get(fsm.Key{Resource: "namespaces", Name: c.Namespace})
	if catalog.UID != c.UID || namespace.Deleting {
		return cmd, result, conflict("namespace %s is being deleted", c.Namespace)
	}
	if len(catalog.Items) == 0 {
		if catalog.Items, err = c.inherited(view); err != nil {
			return cmd, result, err
		}
	}
	var used uses
	if c.Stored == nil || len(c.Lost)+len(c.Unused) > 0 {
		if used, err = usesIn(s.Decoder, view, c.Namespace, catalog); err != nil {
			return cmd, result, err
		}
	}
	if result, err = c.apply(&catalog, used, s.Consensus.Now().UTC().Truncate(time.Millisecond)); err != nil {
		return cmd, result, err
	}
	cmd, err = store(view, c.Namespace, catalog)
	cmd.Pre = append(cmd.Pre, fsm.Precondition{Key: namespace.Key, UID: namespace.UID, Live: true})
	return cmd, result, err
}

// store returns the command that replaces the view's catalog.
func store(view *fsm.View, namespace string, catalog imported.Catalog) (fsm.Command, error) {
	data, err := json.Marshal(catalog)
	op := fsm.Op{Verb: fsm.Create, Key: keyOf(namespace), UID: catalogUID, Data: data}
	pre := fsm.Precondition{Key: op.Key, Absent: true}
	if old := view.Get(op.Key); old != nil {
		op.Verb = fsm.Update
		pre = fsm.Precondition{Key: op.Key, Revision: old.Modified}
	}
	return fsm.Command{Pre: []fsm.Precondition{pre}, Ops: []fsm.Op{op}}, err
}
