package transfer

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

func (x *Transfer) ImportedImages(ctx context.Context) (list imported.List, err error) {
	err = x.First().Get(ctx, imported.PathList, &list)
	return list, err
}

// ImagesFor returns one image for each name that the old node had and its heir lacks. What the old node
// has now wins over what it had at a backup.
func ImagesFor(images []imported.Image, old, heir string) (wanted []imported.Image) {
	byName := map[string]imported.Image{}
	for _, image := range images {
		_, chosen := byName[image.Name]
		hasNow := slices.Contains(image.Nodes, old)
		hadAtBackup := slices.Contains(image.SavedFrom, old)
		if hasNow || (hadAtBackup && !chosen) {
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

func (x *Transfer) CopyImage(ctx context.Context, image imported.Image, to *machine.Service) error {
	name := wire.ShortImageName(image.Name)
	to.Host.Say("copying the imported image %s", name)
	order := imported.Copy{Name: image.Name, Digest: image.Digest, To: to.Name()}
	if err := x.First().Request(ctx, http.MethodPost, imported.PathCopy, order, nil); err != nil {
		return fmt.Errorf("the imported image %s is not on node %s: %w", name, to.Name(), err)
	}
	return nil
}

// RecordedImages returns the short names of the images that were imported through the API, and that
// one of the nodes had. configMaps are those of kube-system.
func RecordedImages(configMaps []corev1.ConfigMap, nodes []*corev1.Node) (names []string) {
	had := map[string]bool{}
	for _, node := range nodes {
		for _, image := range node.Status.Images {
			for _, name := range image.Names {
				had[wire.ShortImageName(name)] = true
			}
		}
	}
	for _, m := range configMaps {
		for _, i := range imported.All(m.Data[wire.ImportRecordKey], nil) {
			if name := wire.ShortImageName(i.Stored()); m.Name == wire.ImportRecordName && had[name] {
				names = append(names, name)
			}
		}
	}
	return names
}
