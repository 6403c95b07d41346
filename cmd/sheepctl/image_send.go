package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/imagesend"
)

// importTargets are the flags that make `image import` go through the API.
type importTargets struct {
	all      bool
	names    []string
	selector string
}

func (t *importTargets) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&t.all, "all-nodes", false, "Send the archive to every node through the API")
	cmd.Flags().StringArrayVar(&t.names, "nodes", nil, "Send the archive to these nodes, separated by commas")
	cmd.Flags().StringVarP(&t.selector, "selector", "l", "", "Send the archive to the nodes with these labels")
	cmd.MarkFlagsMutuallyExclusive("all-nodes", "nodes", "selector")
}

func (t *importTargets) remote(cmd *cobra.Command) bool {
	return t.all || cmd.Flags().Changed("nodes") || cmd.Flags().Changed("selector")
}

func (t *importTargets) nodes(ctx context.Context, config *rest.Config) ([]string, error) {
	names, err := input.List(strings.Join(t.names, ","))
	if err != nil {
		return nil, fmt.Errorf("--nodes: %w", err)
	}
	for i, name := range names {
		if names[i] = strings.TrimPrefix(name, "node/"); len(validation.IsDNS1123Subdomain(names[i])) > 0 {
			return nil, fmt.Errorf("--nodes: %q is not a node name", name)
		}
	}
	if t.all || strings.TrimSpace(t.selector) != "" {
		client, err := corev1client.NewForConfig(config)
		if err != nil {
			return nil, err
		}
		list, err := client.Nodes().List(ctx, metav1.ListOptions{LabelSelector: t.selector})
		if err != nil {
			return nil, err
		}
		for i := range list.Items {
			names = append(names, list.Items[i].Name)
		}
	}
	if len(names) == 0 {
		return nil, errors.New("no node is selected: see sheepctl get nodes --show-labels")
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

func (t *importTargets) send(cmd *cobra.Command, c *apiclient.Client, in io.Reader, streams genericiooptions.IOStreams) error {
	if cmd.Flags().Changed("data-dir") {
		return errors.New("--data-dir is for an import on this machine: leave it out to send the archive to nodes")
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return err
	}
	nodes, err := t.nodes(cmd.Context(), config)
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
		if err := os.Remove(spool.Name()); err != nil {
			return err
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
	upload := &imagesend.Upload{Config: config, Archive: archive, Out: streams.Out, ErrOut: streams.ErrOut}
	failed := upload.Run(cmd.Context(), nodes)
	if upload.Stored.Load() == 0 {
		return failed
	}
	digests, err := archiveDigests(cmd.Context(), io.NewSectionReader(archive, 0, archive.Size()))
	if err == nil {
		err = imagesend.Record(cmd.Context(), config, digests)
	}
	if err != nil {
		return errors.Join(failed, warnUnrecorded(streams.ErrOut, err))
	}
	return failed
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
