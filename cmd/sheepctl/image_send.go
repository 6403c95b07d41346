package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/imagesend"
)

// newRelease returns an import into the namespace that still lacks its archive.
func (s *imageScope) newRelease(cmd *cobra.Command, overwrite bool) (_ *imagesend.Release, err error) {
	request := imported.Release{Overwrite: overwrite, Selector: strings.TrimSpace(s.targets.selector)}
	if request.Nodes, err = s.targets.named(); err != nil {
		return nil, err
	}
	if s.targets.some(cmd) && len(request.Nodes) == 0 && request.Selector == "" {
		return nil, errNoNode
	}
	return &imagesend.Release{Upload: s.api, Namespace: s.namespace, Request: request}, nil
}

// release imports an archive into a namespace.
func (s *imageScope) release(cmd *cobra.Command, in io.Reader, overwrite bool) (err error) {
	r, err := s.newRelease(cmd, overwrite)
	if err != nil {
		return err
	}
	ctx, stop := untilInterrupted(cmd.Context())
	defer stop()
	archive, err := imageformat.OpenArchive(ctx, in)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, archive.Close()) }()
	r.Archive = archive
	return r.Run(ctx)
}

// untilInterrupted lets the first signal remove a temporary file. A second one ends a read that hangs.
func untilInterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// promote imports another namespace's image. from is NAMESPACE/NAME, or the image's whole name.
func (s *imageScope) promote(cmd *cobra.Command, from string, overwrite bool) error {
	r, err := s.newRelease(cmd, overwrite)
	if err != nil {
		return err
	}
	image := wire.LocalRegistry + "/" + strings.TrimPrefix(strings.TrimPrefix(from, imagePrefix+wire.LocalRegistry+"/"), wire.LocalRegistry+"/")
	r.From, _ = wire.ImageOwner(image)
	name := imported.ParseName(image)
	if len(validation.IsDNS1123Label(r.From)) > 0 || name.Check(r.From) != nil || name.Tag == "" {
		return fmt.Errorf("--from: %q is not NAMESPACE/NAME:TAG, such as staging/web:1", from)
	}
	original := imagesend.Original{Upload: s.api, Namespace: r.From, Image: name.String()}
	if r.Archive, err = original.Open(cmd.Context()); err != nil {
		return err
	}
	return r.Run(cmd.Context())
}

// send imports an archive on nodes, for all namespaces.
func (s *imageScope) send(cmd *cobra.Command, in io.Reader, overwrite bool) error {
	nodes, err := s.targets.nodes(cmd.Context(), s.api.Config)
	if err != nil {
		return err
	}
	archive := regularFile(in)
	if archive == nil { // a pipe can be read only once
		spool, err := os.CreateTemp("", "sheepctl-image-")
		if err != nil {
			return err
		}
		defer spool.Close()
		if os.Remove(spool.Name()) != nil { // Windows removes only a closed file
			defer func() { _, _ = spool.Close(), os.Remove(spool.Name()) }()
		}
		size, err := io.Copy(spool, io.LimitReader(in, wire.MaxImageArchive+1))
		if err != nil {
			return fmt.Errorf("copy the archive to a temporary file (TMPDIR says where): %w", err)
		}
		archive = io.NewSectionReader(spool, 0, size)
	}
	if archive.Size() == 0 {
		return errors.New("the archive is empty")
	}
	var digests map[string]string
	platforms, err := inspect(cmd.Context(), io.NewSectionReader(archive, 0, archive.Size()))
	if errors.Is(err, imageformat.ErrPlatform) {
		return err
	}
	if err == nil { // else the nodes judge the archive
		if nodes, digests, err = s.chooseNodes(cmd.Context(), platforms, nodes); err != nil {
			return err
		}
	}
	if err == nil && !overwrite {
		if err := s.checkMoves(cmd.Context(), digests); err != nil {
			return err
		}
	}
	s.api.Archive = archive
	failed := s.api.Run(cmd.Context(), nodes)
	if s.api.Stored.Load() == 0 {
		return failed
	}
	if err == nil {
		err = imagesend.Record(cmd.Context(), s.api.Config, digests)
	}
	if err != nil {
		return errors.Join(failed, warnUnrecorded(s.api.ErrOut, err))
	}
	return failed
}

func inspect(ctx context.Context, in io.Reader) (imagesend.Platforms, error) {
	archive, err := imageformat.Inspect(ctx, in)
	if err != nil {
		return nil, err
	}
	platforms, err := imagesend.ReadPlatforms(archive)
	return platforms, errors.Join(err, archive.Close())
}

// chooseNodes returns those of the nodes that can run the images, and the digest of each name.
func (s *imageScope) chooseNodes(ctx context.Context, platforms imagesend.Platforms, names []string) ([]string, map[string]string, error) {
	client, err := corev1client.NewForConfig(s.api.Config)
	if err != nil {
		return nil, nil, err
	}
	list, err := client.Nodes().List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) {
		_, err = fmt.Fprintln(s.api.ErrOut, "Warning: you may not list the nodes, so the import may send an image that their CPUs cannot run")
		return names, platforms.Digests([]imported.Target{{Architecture: "amd64"}, {Architecture: "arm64"}}), err
	}
	if err != nil {
		return nil, nil, err
	}
	var targets []imported.Target
	for _, name := range names {
		target := imported.Target{Node: name} // the server refuses one that does not exist
		if i := slices.IndexFunc(list.Items, func(n corev1.Node) bool { return n.Name == name }); i >= 0 {
			target.Architecture = list.Items[i].Status.NodeInfo.Architecture
		}
		targets = append(targets, target)
	}
	targets, err = platforms.Choose(targets, s.api.ErrOut)
	names = nil
	for _, target := range targets {
		names = append(names, target.Node)
	}
	return names, platforms.Digests(targets), err
}

func (s *imageScope) checkMoves(ctx context.Context, digests map[string]string) error {
	client, err := corev1client.NewForConfig(s.api.Config)
	if err != nil {
		return err
	}
	if err = imagesend.CheckMoves(ctx, client, digests); apierrors.IsForbidden(err) {
		_, err = fmt.Fprintln(s.api.ErrOut, "Warning: you may not list all pods, so the import may move a tag that pods use")
	}
	return err
}

func warnUnrecorded(w io.Writer, cause error) error {
	_, err := fmt.Fprintf(w, "Warning: the digests were not recorded in the cluster, so a node that lacks these images prefers those of a registry; repeat the import: %v\n", cause)
	return err
}

func regularFile(in io.Reader) *io.SectionReader {
	if f, ok := in.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return io.NewSectionReader(f, 0, info.Size())
		}
	}
	return nil
}
