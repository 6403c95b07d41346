package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/imagesend"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newImageRemoveCommand(c *apiclient.Client, dataDir *string, streams genericiooptions.IOStreams) *cobra.Command {
	var targets imageTargets
	cmd := &cobra.Command{
		Use:     "rm NAME...",
		Aliases: []string{"remove"},
		Short:   "Remove images of a namespace, from nodes or from this machine",
		Long: "Remove images, with the layers that no other image uses. The flags choose the place, as for\n" +
			"`sheepctl image list`. If a pod uses one of the named images, none is removed. In a namespace, a\n" +
			"workload or a kept revision that names the image counts too. A pod that needs a registry's image\n" +
			"later pulls it again, if its imagePullPolicy allows it.",
		Example: "  sheepctl image rm -n shop cluster.local/shop/web:1\n  sheepctl image rm --all-nodes web:1\n" +
			"  sheepctl image rm web:1\n  sheepctl image list -o name | xargs sheepctl image rm",
		Args: usage.AtLeastOne,
		RunE: func(cmd *cobra.Command, names []string) error {
			for i := range names {
				names[i] = strings.TrimPrefix(names[i], imagePrefix)
			}
			scope, err := targets.scope(cmd, c, !hasImageStore(*dataDir), streams)
			switch {
			case err != nil:
				return err
			case scope == nil:
				return removeHere(*dataDir, names, streams)
			case scope.namespace != "":
				return scope.removeFromNamespace(cmd, names)
			}
			return scope.removeFromNodes(cmd, names)
		},
	}
	targets.addFlags(cmd, "Remove the imports from")
	return cmd
}

func (s *imageScope) removeFromNamespace(cmd *cobra.Command, names []string) error {
	if s.targets.some(cmd) {
		return errors.New("a namespace's image is removed from all nodes: leave out --nodes and --selector")
	}
	for i, name := range names {
		names[i] = s.fullName(name)
	}
	if err := s.api.RemoveIn(cmd.Context(), s.namespace, names); err != nil {
		return err
	}
	for _, name := range names {
		if _, err := fmt.Fprintf(s.api.Out, "image %q deleted\n", name); err != nil {
			return err
		}
	}
	return nil
}

func (s *imageScope) removeFromNodes(cmd *cobra.Command, names []string) error {
	ctx := cmd.Context()
	nodes, err := s.targets.nodes(ctx, s.api.Config)
	if err != nil {
		return err
	}
	if err := s.checkUnused(cmd, names); err != nil {
		return err
	}
	var errs []error
	gone := map[string]bool{}
	for _, removed := range s.api.RemoveOn(ctx, nodes, names) {
		if removed.Err != nil {
			errs = append(errs, fmt.Errorf("node %s may still have the images; repeat the command: %w", removed.Node, removed.Err))
		}
		for _, name := range removed.Items {
			gone[wire.ShortImageName(name)] = true
			_, err := fmt.Fprintf(s.api.Out, "%s: image %q deleted\n", removed.Node, name)
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if s.targets.all {
		forgotten, err := imagesend.Forget(ctx, s.api.Config, names)
		if err != nil {
			return fmt.Errorf("the cluster still records the imports, so no node pulls these names; repeat the command: %w", err)
		}
		for _, name := range forgotten {
			gone[wire.ShortImageName(name)] = true
		}
	}
	for _, name := range names {
		if !gone[wire.ShortImageName(name)] {
			errs = append(errs, fmt.Errorf("no selected node has an import of %s: see `sheepctl image list --all-nodes`", name))
		}
	}
	return errors.Join(errs...)
}

func (s *imageScope) checkUnused(cmd *cobra.Command, names []string) error {
	client, err := corev1client.NewForConfig(s.api.Config)
	if err != nil {
		return err
	}
	pods, err := imagesend.ListPods(cmd.Context(), client)
	if err != nil {
		return err
	}
	for _, name := range names {
		if owner, reserved := wire.ImageOwner(name); reserved {
			return fmt.Errorf("image %s is of a namespace: remove it with -n %s", name, owner)
		}
		if users := pods.Naming(name).Names(); len(users) > 0 {
			return fmt.Errorf("image %s is in use by %s: delete those pods first", name, imported.Some(users))
		}
	}
	return nil
}
