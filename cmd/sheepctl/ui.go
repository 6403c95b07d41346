package main

import (
	"cmp"
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/ui"
)

func newUICommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cfg := ui.Config{Out: streams.Out}
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open the dashboard in a browser",
		Long: "Open the dashboard in a browser.\n\n" +
			"It runs a proxy on 127.0.0.1 that uses your kubeconfig and fails over between the servers.\n" +
			"The page can do what your RBAC permissions allow. Each printed link signs in one browser;\n" +
			"all sessions end when this command does.",
		Example: "  sheepctl ui\n  sheepctl ui --no-browser --port 8001   # behind ssh -L 8001:127.0.0.1:8001",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cfg.Cluster, err = c.Cluster(); err != nil {
				return err
			}
			if cfg.API, err = c.Flags.ToRESTConfig(); err != nil {
				return err
			}
			namespace, explicit, err := c.Flags.ToRawKubeConfigLoader().Namespace()
			if err != nil {
				return err
			}
			raw, err := c.Flags.ToRawKubeConfigLoader().RawConfig()
			if err != nil {
				return err
			}
			current := raw.Contexts[cmp.Or(*c.Flags.Context, raw.CurrentContext)]
			if explicit || namespace != "default" || current != nil && current.Namespace != "" { // the user may have no other
				cfg.Namespace = namespace
			}
			cfg.Name, cfg.User = ui.Names(current, cfg.Cluster)
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) }) // a second Ctrl-C skips a drill's cleanup
			return ui.Run(ctx, cfg)
		},
	}
	cmd.Flags().Uint16Var(&cfg.Port, "port", 0, "Port to listen on at 127.0.0.1; 0 picks a free one")
	cmd.Flags().BoolVar(&cfg.NoBrowser, "no-browser", false, "Print the link without opening a browser")
	return cmd
}
