//go:build linux

package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newImageRemoveCommand(dataDir *string, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:     "rm NAME...",
		Aliases: []string{"remove"},
		Short:   "Remove images from this machine, with the layers that no other image uses",
		Long: "Remove images from this machine, with the layers that no other image uses. If a pod on this\n" +
			"machine uses one of the named images, none is removed. A pod that needs the image later\n" +
			"pulls it again, if its imagePullPolicy allows it.",
		Example: "  sheepctl image rm web:1\n  sheepctl image list -o name | xargs sheepctl image rm",
		Args:    usage.AtLeastOne,
		RunE: func(_ *cobra.Command, args []string) error {
			store, err := existingImages(*dataDir)
			if err != nil {
				return err
			}
			uses, err := runtime.Uses(*dataDir)
			if err != nil {
				return err
			}
			var images []*image.Image
			var errs []error
			for _, arg := range args {
				img, err := store.Lookup(strings.TrimPrefix(arg, imagePrefix))
				if err != nil {
					errs = append(errs, err)
				} else if pods := podsOf(img, uses); len(pods) > 0 {
					errs = append(errs, fmt.Errorf("image %s is in use by %s: delete those pods first", img.Ref, strings.Join(pods, ", ")))
				} else {
					images = append(images, img)
				}
			}
			if err := errors.Join(errs...); err != nil {
				return err
			}
			for _, img := range images {
				if err := store.Remove(img.Ref); err != nil {
					return err
				}
				if _, err := fmt.Fprintf(streams.Out, "image %q deleted\n", img.Ref); err != nil {
					return err
				}
			}
			_, err = store.Prune(func() ([]string, error) { return runtime.LayersInUse(*dataDir) })
			return err
		},
	}
}
