package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/api/imported"
	"github.com/shepherd-project/shepherd/api/wire"
)

// importedImages is empty for a release that cannot list them.
func (x *transfer) importedImages(ctx context.Context) (list imported.List, known bool, err error) {
	if err = x.first().get(ctx, imported.PathList, &list); isAbsent(err) {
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
	if err := x.first().post(ctx, imported.PathCopy, imported.Copy{Name: image.Name, Digest: image.Digest, To: to.name()}); err != nil {
		return fmt.Errorf("the imported image %s is not on node %s: %w", name, to.name(), err)
	}
	return nil
}

// restoreImages gives each heir the images of its old node, from other nodes or from the backup.
func (x *transfer) restoreImages(ctx context.Context) error {
	list, _, err := x.importedImages(ctx)
	if err != nil {
		x.missing = append(x.missing, fmt.Sprintf("the imported images cannot be listed: %v", err))
	}
	for _, problem := range list.Problems {
		x.say("note: imported images: %s", problem)
	}
	for _, old := range slices.Sorted(maps.Keys(x.heirs)) {
		for _, image := range imagesFor(list.Images, old, x.heirs[old].name()) {
			if err := x.copyImage(ctx, image, x.heirs[old]); err != nil {
				x.missing = append(x.missing, err.Error())
			}
		}
	}
	return ctx.Err()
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
	for _, problem := range list.Problems {
		p.say("note: imported images: %s", problem)
	}
	heir := p.x.heirs[p.Node].name()
	if heir == p.Node {
		heir = ""
	}
	var names, last []string
	for _, image := range imagesFor(list.Images, p.Node, heir) {
		if isLastCopy(image, p.Node) && (p.inPlace || !p.drains) {
			last = append(last, wire.ShortImageName(image.Name))
		} else {
			names, p.images = append(names, wire.ShortImageName(image.Name)), append(p.images, image)
		}
	}
	if len(names) > 0 {
		p.next.say("will get the imported images %s", some(names))
	}
	if len(last) > 0 {
		p.cost("only %s has these imported images, and it cannot send them to %s: %s. Import them again with `sheepctl image import --all-nodes`", p.Node, p.next.label, some(last))
	}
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
