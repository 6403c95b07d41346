package main

import (
	"io"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
)

type imageItem struct {
	Name   string   `json:"name"`
	Digest string   `json:"digest"`
	ID     string   `json:"id"`
	Size   int64    `json:"size"` // bytes, as it was stored or sent
	Pods   []string `json:"pods"` // NAMESPACE/NAME of those of this machine that use it
}

func listHere(dataDir, output string, streams genericiooptions.IOStreams) error {
	store, err := existingImages(dataDir)
	if err != nil {
		return err
	}
	images, err := store.List()
	if err != nil {
		return err
	}
	uses, err := runtime.Uses(dataDir)
	if err != nil {
		return err
	}
	return printImages(streams.Out, output, images, uses)
}

// podsOf names the pods whose containers stand on the image.
func podsOf(img *image.Image, uses []runtime.Use) []string {
	pods := []string{}
	for _, u := range uses {
		// By name: there can be more than one path to the directory of both.
		if slices.EqualFunc(u.Layers, img.Layers, func(a, b string) bool { return filepath.Base(a) == filepath.Base(b) }) {
			pods = append(pods, u.Namespace+"/"+u.Pod)
		}
	}
	slices.Sort(pods)
	return slices.Compact(pods)
}

func printImages(w io.Writer, output string, images []*image.Image, uses []runtime.Use) error {
	list := newImageList[imageItem]()
	var names []string
	for _, img := range images {
		list.Items = append(list.Items, imageItem{img.Ref, img.Digest, img.ID, img.Size, podsOf(img, uses)})
		names = append(names, imagePrefix+img.Ref)
	}
	return printing.List(w, output, list, names, func(t *screen.Columns, wide bool) {
		header := "NAME\tSIZE\tPODS\tDIGEST"
		if wide {
			header += "\tUSED BY"
		}
		t.Printf(header + "\n")
		for _, i := range list.Items {
			t.Printf("%s\t%s\t%d\t%s", i.Name, input.FormatSize(i.Size), len(i.Pods), i.Digest)
			if wide {
				used := strings.Join(i.Pods, ",")
				if used == "" {
					used = "<none>"
				}
				t.Printf("\t%s", used)
			}
			t.Printf("\n")
		}
	})
}
