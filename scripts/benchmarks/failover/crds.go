package main

import (
	"context"
	"errors"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/crds"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// installCRDs installs those of the directory that -crds names, if any.
func (b *bench) installCRDs(ctx context.Context) error {
	if b.crds == "" {
		return nil
	}
	if b.fault == harness.Cut {
		return errors.New("-crds does not work with -fault cut")
	}
	set, err := crds.Read(b.crds)
	if err != nil {
		return err
	}
	config, err := b.cluster.Servers[0].Config()
	if err != nil {
		return err
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	return set.Install(ctx, client, config.Host)
}
