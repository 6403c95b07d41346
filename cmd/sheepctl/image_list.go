package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
)

type imageList[Item any] struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Items      []Item `json:"items"`
}

func newImageList[Item any]() imageList[Item] {
	return imageList[Item]{APIVersion: "shepherd/v1", Kind: "ImageList", Items: []Item{}}
}

func newImageListCommand(c *apiclient.Client, dataDir *string, streams genericiooptions.IOStreams) *cobra.Command {
	var output string
	var targets imageTargets
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the images of a namespace, of nodes or of this machine, and what uses them",
		Long: "List images, and what uses them. With --namespace, those are the namespace's imports. With\n" +
			"--all-nodes, --nodes or --selector, they are the imports on those nodes. Otherwise they are all\n" +
			"images on this machine, or on a machine without an agent, the imports of the current namespace.",
		Example: "  sheepctl image list -n shop\n  sheepctl image list --all-nodes\n  sheepctl image list -o wide",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			scope, err := targets.scope(cmd, c, !hasImageStore(*dataDir), streams)
			switch {
			case err != nil:
				return err
			case scope == nil:
				return listHere(*dataDir, output, streams)
			case scope.namespace != "":
				return scope.listNamespace(cmd, output)
			}
			return scope.listNodes(cmd, output)
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, yaml, name, wide, or empty for a table")
	targets.addFlags(cmd, "List the imports on")
	return cmd
}

type namespaceImage struct {
	Name     string    `json:"name"`
	Digest   string    `json:"digest"`
	Size     int64     `json:"size"` // bytes, as it was sent
	Imported time.Time `json:"imported"`
	User     string    `json:"user"`
	UsedBy   []string  `json:"usedBy"`
}

func (s *imageScope) listNamespace(cmd *cobra.Command, output string) error {
	images, err := s.api.ListIn(cmd.Context(), s.namespace)
	if err != nil {
		return err
	}
	if len(images) == 0 && (output == "" || output == "wide") {
		_, err := fmt.Fprintf(s.api.ErrOut, "Namespace %s has no imported images.\n", s.namespace)
		return err
	}
	list := newImageList[namespaceImage]()
	var names []string
	for _, i := range images {
		list.Items = append(list.Items, namespaceImage{i.Name().String(), i.Digest, i.Size, i.Imported, i.User, i.UsedBy})
		names = append(names, imagePrefix+i.Name().String())
	}
	return printing.List(s.api.Out, output, list, names, func(t *screen.Columns, wide bool) {
		header := "NAME\tSIZE\tAGE\tUSED BY"
		if wide {
			header += "\tIMPORTED BY\tDIGEST"
		}
		t.Printf(header + "\n")
		for _, i := range list.Items {
			age, users := duration.HumanDuration(max(time.Since(i.Imported), 0)), cmp.Or(imported.Some(i.UsedBy), "<none>")
			t.Printf("%s\t%s\t%s\t%s", i.Name, input.FormatSize(i.Size), age, users)
			if wide {
				t.Printf("\t%s\t%s", access.ShortName(i.User), i.Digest)
			}
			t.Printf("\n")
		}
	})
}

type nodeImage struct {
	Name   string   `json:"name"`
	Digest string   `json:"digest"`
	Nodes  []string `json:"nodes"`
}

// listNodes prints what the nodes that respond have, and then fails for the others.
func (s *imageScope) listNodes(cmd *cobra.Command, output string) error {
	nodes, err := s.targets.nodes(cmd.Context(), s.api.Config)
	if err != nil {
		return err
	}
	list := newImageList[nodeImage]()
	var errs []error
	for _, held := range s.api.ListOn(cmd.Context(), nodes) {
		if held.Err != nil {
			errs = append(errs, fmt.Errorf("the images of node %s are unknown: %w", held.Node, held.Err))
		}
		for _, h := range held.Items {
			i := slices.IndexFunc(list.Items, func(i nodeImage) bool { return i.Name == h.Name && i.Digest == h.Digest })
			if i < 0 {
				i, list.Items = len(list.Items), append(list.Items, nodeImage{Name: h.Name, Digest: h.Digest})
			}
			list.Items[i].Nodes = append(list.Items[i].Nodes, held.Node)
		}
	}
	slices.SortStableFunc(list.Items, func(a, b nodeImage) int { return strings.Compare(a.Name, b.Name) })
	var names []string
	for _, i := range list.Items {
		names = append(names, imagePrefix+i.Name)
	}
	err = printing.List(s.api.Out, output, list, slices.Compact(names), func(t *screen.Columns, _ bool) {
		t.Printf("NAME\tNODES\tDIGEST\n")
		for _, i := range list.Items {
			t.Printf("%s\t%s\t%s\n", i.Name, strings.Join(i.Nodes, ","), i.Digest)
		}
	})
	return errors.Join(append(errs, err)...)
}
