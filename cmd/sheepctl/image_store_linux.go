package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/imagesend"
)

func openImages(dataDir string) (*image.Store, error) {
	dir, err := filepath.Abs(filepath.Join(dataDir, "images"))
	if err != nil {
		return nil, err
	}
	cfg := image.DefaultConfig(dir)
	cfg.Disks = disks.Remote{}
	store, err := image.New(cfg)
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
func importHere(cmd *cobra.Command, l localImport, streams genericiooptions.IOStreams) error {
	dataDir, name := l.dataDir, l.name
	store, err := openImages(dataDir)
	if err != nil {
		return fmt.Errorf("%w; to send the image to a cluster, add --all-nodes", err)
	}
	images, err := store.ImportIf(cmd.Context(), l.in, func(ref, digest string) error {
		if l.overwrite {
			return nil
		}
		return checkMoveHere(store, dataDir, ref, digest)
	})
	if err != nil {
		return fmt.Errorf("import %s: %w", name, err)
	}
	digests := map[string]string{}
	for _, img := range images {
		digests[img.Ref] = img.Digest
		if _, err := fmt.Fprintln(streams.Out, "imported", img.Ref); err != nil {
			return err
		}
		if img.Devices > 0 {
			if _, err := fmt.Fprintf(streams.ErrOut, "%d device nodes skipped: containers get their own /dev\n", img.Devices); err != nil {
				return err
			}
		}
	}
	if !agentRuns(dataDir) {
		const warning = "Warning: no agent runs on this machine with the data directory %s, so no node has got the image. " +
			"To send it to a cluster, run `sheepctl image import %s --all-nodes`\n"
		if _, err := fmt.Fprintf(streams.ErrOut, warning, dataDir, name); err != nil {
			return err
		}
	}
	if err := recordHere(cmd.Context(), dataDir, digests); err != nil {
		return warnUnrecorded(streams.ErrOut, err)
	}
	return nil
}

// checkMoveHere refuses to move a tag whose image runs on this machine.
func checkMoveHere(store *image.Store, dataDir, ref, digest string) error {
	present, err := store.Lookup(ref)
	if errors.Is(err, image.ErrNotPresent) {
		return nil
	}
	if err != nil || present.Digest == digest {
		return err
	}
	uses, err := runtime.Uses(dataDir)
	if pods := podsOf(present, uses); len(pods) > 0 {
		return imported.InUse(ref, pods)
	}
	return err
}

// agentRuns tests the lock that an agent holds on its identity. An agent that starts just then waits for it.
func agentRuns(dataDir string) bool {
	lock, err := os.Open(filepath.Join(dataDir, "agent", "lock"))
	if err != nil {
		return false
	}
	defer lock.Close()
	return errors.Is(syscall.Flock(int(lock.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// recordHere records an import if this machine is also a server. Any other kubeconfig may be that
// of a different cluster.
func recordHere(ctx context.Context, dataDir string, digests map[string]string) error {
	path := filepath.Join(dataDir, filepath.Base(machineKubeconfig()))
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	config, err := clientcmd.BuildConfigFromFlags("", path)
	if err != nil {
		return err
	}
	return imagesend.Record(ctx, config, digests)
}

// exportHere reads an import from this machine's image store.
func exportHere(dataDir, name string) (imagesend.Export, error) {
	store, err := existingImages(dataDir)
	if err != nil {
		return imagesend.Export{}, err
	}
	list, err := store.Imported()
	if err != nil {
		return imagesend.Export{}, err
	}
	for _, held := range list {
		if wire.ShortImageName(held.Name) == wire.ShortImageName(name) {
			blobs, sink := io.Pipe()
			go func() { sink.CloseWithError(store.Export(sink, held.Name, held.Digest)) }()
			return imagesend.Export{ID: held.ID, Blobs: blobs}, nil
		}
	}
	return imagesend.Export{}, fmt.Errorf("this machine has no import of %s: see `sheepctl image list`, or add -n NAMESPACE", name)
}
