package imagecopy

import (
	"errors"
	"fmt"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// resolveOwn says which build a name under wire.LocalRegistry means for a pod.
func (b *Broker) resolveOwn(r Request) (imported.Record, error) {
	namespace, name := r.Pod.Namespace, imported.ParseName(r.image())
	if err := name.Check(namespace); err != nil {
		return imported.Record{Refusal: err.Error()}, nil
	}
	catalog, err := imports.Catalog(b.cfg.Decoder, b.cfg.Store.View(), namespace)
	if err != nil {
		return imported.Record{}, err
	}
	item, found := catalog.Find(name)
	if !found {
		const text = "namespace %s has not imported this image: see `sheepctl image list -n %[1]s`, " +
			"or run `sheepctl image import -n %[1]s FILE`"
		return imported.Record{Refusal: fmt.Sprintf(text, namespace)}, nil
	}
	return imported.Record{Recorded: true, Build: item.Build().String()}, nil
}

// ownQuestion asks the nodes for the build that the pod's image means now.
func (b *Broker) ownQuestion(r Request) (*question, error) {
	record, err := b.resolveOwn(r)
	if err != nil {
		return nil, err
	}
	if record.Refusal != "" {
		return nil, noSource(errors.New(record.Refusal))
	}
	digest := imported.ParseName(record.Build).Digest
	return &question{image: record.Build, digest: digest, credentials: []string{wire.NamespaceGrant(r.Pod.Namespace)}}, nil
}
