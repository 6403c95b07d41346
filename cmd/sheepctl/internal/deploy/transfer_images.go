package deploy

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/imported"
	"github.com/shepherd-project/shepherd/api/wire"
)

// importedImages is empty for a release that cannot list them.
func (x *transfer) importedImages(ctx context.Context) (list imported.List, known bool, err error) {
	if err = x.first().get(ctx, imported.PathList, &list); apierrors.IsNotFound(err) {
		return list, false, nil
	}
	return list, true, err
}

// imagesFor returns one image for each name that the old node had and its heir lacks. What the old node
// has now wins over what it had at a backup.
func imagesFor(images []imported.Image, old, heir string) (wanted []imported.Image) {
	byName := map[string]imported.Image{}
	for _, image := range images {
		if _, chosen := byName[image.Name]; slices.Contains(image.Nodes, old) || !chosen && slices.Contains(image.SavedFrom, old) {
			byName[image.Name] = image
		}
	}
	for _, image := range images {
		if slices.Contains(image.Nodes, heir) {
			delete(byName, image.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		wanted = append(wanted, byName[name])
	}
	return wanted
}

func (x *transfer) copyImage(ctx context.Context, image imported.Image, to *service) error {
	name := wire.ShortImageName(image.Name)
	to.host.say("copying the imported image %s", name)
	order := imported.Copy{Name: image.Name, Digest: image.Digest, To: to.name()}
	if err := x.first().request(ctx, http.MethodPost, imported.PathCopy, order, nil); err != nil {
		return fmt.Errorf("the imported image %s is not on node %s: %w", name, to.name(), err)
	}
	return nil
}

// recordedImages returns the short names of the images that were imported through the API, and that
// one of the nodes had. configMaps are those of kube-system.
func recordedImages(configMaps []corev1.ConfigMap, nodes []*corev1.Node) (names []string) {
	had := map[string]bool{}
	for _, node := range nodes {
		for _, image := range node.Status.Images {
			for _, name := range image.Names {
				had[wire.ShortImageName(name)] = true
			}
		}
	}
	for _, m := range configMaps {
		for line := range strings.FieldsSeq(m.Data[wire.ImportRecordKey]) {
			name, _, _ := strings.Cut(line, "@")
			if name = wire.ShortImageName(name); m.Name == wire.ImportRecordName && had[name] {
				names = append(names, name)
			}
		}
	}
	return names
}

func (t *restore) lostNodes() (nodes []*corev1.Node) {
	for old := range t.x.heirs {
		nodes = append(nodes, t.machine(old).node)
	}
	return nodes
}

// restoreImages gives each heir the images of its old node, from other nodes or from the backup. It
// checks them itself, because no pod may need one now, as for a CronJob.
func (t *restore) restoreImages(ctx context.Context) error {
	x := t.x
	list, known, err := x.importedImages(ctx)
	if err != nil {
		x.missing = append(x.missing, fmt.Sprintf("the imported images cannot be listed: %v", err))
	}
	if err != nil || !known {
		return ctx.Err()
	}
	for _, problem := range list.Problems {
		if !strings.HasPrefix(problem, "the images of node ") { // a lost node counts as Ready at first
			x.missing = append(x.missing, problem)
		}
	}
	handled := map[string]bool{}
	for _, image := range list.Images {
		if len(image.Nodes) > 0 {
			handled[wire.ShortImageName(image.Name)] = true
		}
	}
	for _, old := range slices.Sorted(maps.Keys(x.heirs)) {
		for _, image := range imagesFor(list.Images, old, x.heirs[old].name()) {
			handled[wire.ShortImageName(image.Name)] = true
			if err := x.copyImage(ctx, image, x.heirs[old]); err != nil {
				x.missing = append(x.missing, err.Error())
			}
		}
	}
	record, err := listOf[corev1.ConfigMap](ctx, t.first(), configMapsPath+"?fieldSelector=metadata.name%3D"+wire.ImportRecordName)
	for _, name := range recordedImages(record, t.lostNodes()) {
		if !handled[name] {
			x.lost = append(x.lost, fmt.Sprintf("the imported image %s is on no node. Import it with `sheepctl image import --all-nodes`, or delete its line from the ConfigMap %s/%s",
				name, wire.ImportRecordNamespace, wire.ImportRecordName))
		}
	}
	return err
}

// isLastCopy reports whether an image is lost with the node.
func isLastCopy(image imported.Image, node string) bool {
	return image.Saved.IsZero() && slices.Equal(image.Nodes, []string{node})
}

// announceImages lists them while the old node is there. A successor with its name joins only after it has left.
func (p *replacement) announceImages(ctx context.Context) error {
	if p.host == p.next { // they stay in its store
		return nil
	}
	list, known, err := p.x.importedImages(ctx)
	if err != nil {
		return err
	}
	if !known {
		p.say("warning: the servers' release cannot hand over imported images. If %s has any, import them on %s too", p.Node, p.next.label)
	}
	var lines plan
	lines, p.images = planImages(p.departure, p.x.heirs[p.Node], list, p.inPlace)
	p.show(lines)
	return nil
}

// copyImages fails only if the old node is about to take the last copy with it.
func (p *replacement) copyImages(ctx context.Context) error {
	for _, image := range p.images {
		err := p.x.copyImage(ctx, image, p.x.heirs[p.Node])
		if err != nil && isLastCopy(image, p.Node) {
			return fmt.Errorf("%w\nOnly %s has it. Import it on %s, or remove it from %[2]s with `sheepctl image remove`", err, p.Node, p.next.label)
		} else if err != nil {
			p.say("warning: %v", err)
		}
	}
	return ctx.Err()
}
