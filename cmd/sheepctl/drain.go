package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

const drainNoteTimeout = 5 * time.Second

// noteVolumesBeforeDrain makes kubectl's drain say which claims keep their pods from other nodes.
func noteVolumesBeforeDrain(c *apiclient.Client, root *cobra.Command, notes io.Writer) {
	drain, _, err := root.Find([]string{"drain"})
	if err != nil {
		return // kubectl has it
	}
	run := drain.Run
	drain.Run = func(cmd *cobra.Command, args []string) {
		ctx, cancel := context.WithTimeout(context.Background(), drainNoteTimeout)
		// The drain reports a cluster that does not respond, and needs no permission to list volumes.
		if note, err := drainNote(ctx, c, args, cmd.Flag("selector").Value.String()); err == nil {
			fmt.Fprint(notes, note)
		}
		cancel()
		run(cmd, args)
	}
}

func drainNote(ctx context.Context, c *apiclient.Client, nodes []string, selector string) (note string, err error) {
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return "", err
	}
	api, err := coreclient.NewForConfig(config)
	if err != nil {
		return "", err
	}
	if len(nodes) == 0 && selector != "" {
		selected, err := api.Nodes().List(ctx, metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			return "", err
		}
		for _, node := range selected.Items {
			nodes = append(nodes, node.Name)
		}
	}
	for _, node := range nodes {
		node = node[strings.LastIndex(node, "/")+1:] // as in node/NAME
		list, err := api.PersistentVolumes().List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
		if err != nil {
			return "", err
		}
		claims, err := api.PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
		if err != nil {
			return "", err
		}
		note += volumes.DescribeTies(node, list.Items, claims.Items)
	}
	return note, nil
}
