package imagecopy

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// own gets an image that the pod's namespace has imported. A server says which build the name means, at each start
// of a container. Without a server, a workload keeps the build that it last had on this node.
func (f *fetch) own(ctx context.Context) (*image.Image, string, error) {
	if err := imported.ParseName(f.Ref).Check(f.Namespace); err != nil {
		return nil, "", err
	}
	store := f.cfg.Store
	use := image.BuildUse{Namespace: f.Namespace, Workload: f.Workload, Ref: f.Ref}
	var record imported.Record
	err := f.ask(ctx, url.Values{imported.ParamRecorded: {"true"}}, &record)
	if err == nil && record.Refusal != "" {
		return nil, "", errors.New(record.Refusal)
	}
	if err != nil {
		if img, absent := store.LastBuild(use, f.Previous); absent == nil {
			return img, fromCache, nil
		}
		return nil, "", fmt.Errorf("ask the servers which build the name means: %w", err)
	}
	if img, err := store.UseBuild(use, record.Build); !errors.Is(err, image.ErrNotPresent) {
		return img, "from an import on this node", err
	}
	f.build, f.Digest = record.Build, imported.ParseName(record.Build).Digest
	_, origin, err := f.findAndCopy(ctx, nil)
	if errors.As(err, new(noSourceError)) {
		return nil, "", fmt.Errorf("%w; import it again with `sheepctl image import -n %s FILE`", err, f.Namespace)
	}
	if err != nil {
		return nil, "", err
	}
	img, err := store.UseBuild(use, record.Build)
	return img, origin, err
}
