package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/agent/image"
)

func openImages(dataDir string) (*image.Store, error) {
	dir, err := filepath.Abs(filepath.Join(dataDir, "images"))
	if err != nil {
		return nil, err
	}
	store, err := image.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("open the image store (are you root, and is --data-dir right?): %w", err)
	}
	return store, nil
}

// existingImages is openImages for commands that should not make a store out of
// a mistyped directory.
func existingImages(dataDir string) (*image.Store, error) {
	if _, err := os.Stat(filepath.Join(dataDir, "images")); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s has no images directory: is --data-dir that of this machine's agent?", dataDir)
	}
	return openImages(dataDir)
}

// importHere adds an archive to this machine's image store.
func importHere(cmd *cobra.Command, dataDir, name string, in io.Reader, streams genericiooptions.IOStreams) error {
	store, err := openImages(dataDir)
	if err != nil {
		return err
	}
	images, err := store.Import(cmd.Context(), in)
	if err != nil {
		return fmt.Errorf("import %s: %w", name, err)
	}
	for _, img := range images {
		if _, err := fmt.Fprintln(streams.Out, "imported", img.Ref); err != nil {
			return err
		}
		if img.Devices > 0 {
			if _, err := fmt.Fprintf(streams.ErrOut, "%d device nodes skipped: containers get their own /dev\n", img.Devices); err != nil {
				return err
			}
		}
	}
	return nil
}
