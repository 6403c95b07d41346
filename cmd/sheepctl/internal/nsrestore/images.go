package nsrestore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// No registry has an imported image, so it is a step of the plan. The namespace's catalog gets the image again. If no
// node has the build, one node of each architecture gets it from the backup, and the others copy it from there.

// imageStep is the plan for one imported image.
type imageStep struct {
	name string
	// item is nil unless the namespace's catalog is to get it.
	item   *imported.Item
	copies []imported.Copy
	// problem says why its pods cannot start.
	problem string
}

// imageFacts is the present state, as far as the plan for the images depends on it.
type imageFacts struct {
	catalog  imported.Catalog  // of the namespace
	recorded map[string]string // the digests of the administrators' imports, by name
	list     imported.List
	nodes    []corev1.Node
}

// namedImages returns the images of the objects that the request selects.
func (s *Saved) namedImages() map[imported.Name]bool {
	names := map[imported.Name]bool{}
	var walk func(value any)
	walk = func(value any) {
		switch v := value.(type) {
		case string: // a custom object may have an image in any field
			names[imported.ParseName(wire.ShortImageName(v))] = true
		case map[string]any:
			for _, child := range v {
				walk(child)
			}
		case []any:
			for _, child := range v {
				walk(child)
			}
		}
	}
	for _, o := range s.objects {
		isSkipped := len(s.only) == 0 && s.isTask(o)
		if s.selects(o) && mayRunPods(o) && !s.isDerived(o) && !isSkipped {
			walk(o.Object["spec"])
		}
	}
	return names
}

// movesTags reports whether a tag gets its saved build back. Otherwise a tag keeps its last build.
func (p *planner) movesTags() bool {
	isNew := p.resumes || p.now.objects[p.saved.namespace.key()] == nil
	return p.overwrite || (isNew && !p.wantsNewestData())
}

// planImages covers the whole saved catalog, so that rollbacks work too. With --only it covers the named images.
func (p *planner) planImages(now imageFacts) (steps []imageStep) {
	named := p.saved.namedImages()
	for _, item := range p.saved.images.Items {
		isNamed := slices.ContainsFunc(slices.Collect(maps.Keys(named)), item.Matches)
		if !isNamed && len(p.saved.only) > 0 {
			continue
		}
		s := imageStep{name: item.Name().String(), item: &item}
		present, found := now.catalog.Find(item.Name())
		if found && (present.Digest == item.Digest || !p.movesTags()) {
			s.item, item = nil, present
		}
		exists := now.locate(&s, func(image imported.Image) bool { return image.Name == item.Build().String() })
		if s.hasWork() && (exists || isNamed) {
			steps = append(steps, s)
		}
	}
	for _, name := range now.recordedAmong(named) {
		s := imageStep{name: wire.ShortImageName(name)}
		now.locate(&s, func(image imported.Image) bool {
			return image.Name == name && len(image.Nodes)+len(image.SavedFrom) > 0
		})
		if s.hasWork() {
			steps = append(steps, s)
		}
	}
	return steps
}

func (s imageStep) hasWork() bool { return s.item != nil || len(s.copies) > 0 || s.problem != "" }

func (now imageFacts) recordedAmong(named map[imported.Name]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(now.recorded)), func(name string) bool {
		return !named[imported.ParseName(wire.ShortImageName(name))]
	})
}

// locate plans the copies of an image that no node has, and reports whether a node or a backup has it.
func (now imageFacts) locate(s *imageStep, isIt func(imported.Image) bool) (exists bool) {
	images := slices.DeleteFunc(slices.Clone(now.list.Images), func(image imported.Image) bool { return !isIt(image) })
	covered := map[string]bool{} // architectures
	for _, image := range images {
		covered[image.Architecture] = covered[image.Architecture] || len(image.Nodes) > 0
		exists = exists || len(image.Nodes) > 0
	}
	slices.SortStableFunc(images, func(a, b imported.Image) int { return b.Saved.Compare(a.Saved) })
	for _, image := range images {
		i := slices.IndexFunc(now.nodes, func(n corev1.Node) bool {
			return takesPods(&n) && n.Status.NodeInfo.Architecture == image.Architecture
		})
		if !covered[image.Architecture] && !image.Saved.IsZero() && i >= 0 {
			s.copies = append(s.copies, imported.Copy{Name: image.Name, Digest: image.Digest, To: now.nodes[i].Name})
			covered[image.Architecture], exists = true, true
		}
	}
	switch {
	case exists:
	case len(images) > 0:
		s.problem = "it is in the backup, but no node of its architecture takes pods"
	case len(now.list.Problems) > 0:
		s.problem = "it was not found, and " + now.list.Problems[0]
	default:
		s.problem = "no node that responds has it, and it is in no backup: import it again"
	}
	return exists
}

func (s imageStep) String() string { return "image/" + s.name }

func (s imageStep) describe() (action, string) {
	switch {
	case s.problem != "":
		return skip, fmt.Sprintf("%s: NOT RESTORED: %s", s, s.problem)
	case len(s.copies) > 0:
		return create, fmt.Sprintf("%s: from the backup, onto node %s", s, s.copies[0].To)
	}
	return create, fmt.Sprintf("%s: the nodes still have it", s)
}

func (r *Restore) imagesPath() string { return "/api/v1/namespaces/" + r.Namespace + "/images" }

// readImages asks the nodes only if the plan has an imported image.
func (r *Restore) readImages(ctx context.Context) (now imageFacts, _ error) {
	named := r.saved.namedImages()
	if len(named) == 0 && (len(r.Only) > 0 || len(r.saved.images.Items) == 0) {
		return now, nil
	}
	record, err := r.Core.ConfigMaps(wire.ImportRecordNamespace).Get(ctx, wire.ImportRecordName, metav1.GetOptions{})
	if err == nil {
		now.recorded = imported.RecordedDigests(record.Data[wire.ImportRecordKey])
	} else if !apierrors.IsNotFound(err) {
		return now, err
	}
	if len(r.saved.images.Items)+len(now.recordedAmong(named)) == 0 {
		return now, nil
	}
	if r.now.objects[r.saved.namespace.key()] != nil {
		if err := r.get(ctx, r.imagesPath(), nil, &now.catalog.Items); err != nil {
			return now, err
		}
	}
	nodes, err := r.Core.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return now, err
	}
	now.nodes = nodes.Items
	return now, r.get(ctx, imported.PathList, nil, &now.list)
}

// writeImages goes on after a failure, which it leaves in the step. The catalog comes first, because the leader
// removes a build that no catalog has from the nodes.
func (r *Restore) writeImages(ctx context.Context) {
	restoration := imported.Restoration{Catalog: imported.Catalog{UID: r.saved.images.UID}, MoveTags: r.movesTags}
	for _, s := range r.images {
		if s.item != nil {
			restoration.Items = append(restoration.Items, *s.item)
		}
	}
	var refusal error
	if len(restoration.Items) > 0 {
		refusal = r.restoreCatalog(ctx, restoration)
	}
	for i := range r.images {
		s := &r.images[i]
		var err error
		if s.item != nil {
			err = refusal
		}
		for _, order := range s.copies {
			if err == nil {
				fmt.Fprintf(r.Progress, "copying %s from the backup to node %s\n", s, order.To)
				err = r.post(ctx, imported.PathCopy, nil, order)
			}
		}
		if err != nil {
			s.problem = cmp.Or(s.problem, err.Error())
		}
	}
}

func (r *Restore) restoreCatalog(ctx context.Context, restoration imported.Restoration) (refusal error) {
	err := r.await(ctx, min(r.Timeout, addressTimeout), func() ([]string, error) {
		refusal = r.post(ctx, r.imagesPath(), url.Values{imported.ParamStep: {imported.StepRestore}}, restoration)
		if isTransient(refusal) {
			return []string{"the catalog of images is refused for now"}, nil
		}
		return nil, nil
	})
	return cmp.Or(err, refusal)
}

func (r *Restore) get(ctx context.Context, path string, query url.Values, response any) error {
	body, err := call(ctx, r.Core.RESTClient().Get().AbsPath(path), query)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, response)
}

func (r *Restore) post(ctx context.Context, path string, query url.Values, request any) error {
	body, err := json.Marshal(request)
	if err == nil {
		_, err = call(ctx, r.Core.RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/json").Body(body), query)
	}
	return err
}

// call returns an error of the API as such, and the message of any other route's wire.Error.
func call(ctx context.Context, request *rest.Request, query url.Values) ([]byte, error) {
	for name := range query {
		request = request.Param(name, query.Get(name))
	}
	result := request.SetHeader("Accept", "application/json").Do(ctx)
	body, err := result.Raw()
	if err == nil {
		return body, nil
	}
	var status metav1.Status
	if json.Unmarshal(body, &status) == nil && status.Kind != "Status" && status.Message != "" {
		return nil, errors.New(status.Message)
	}
	return nil, result.Error()
}
