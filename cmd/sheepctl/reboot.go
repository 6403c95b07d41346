package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/input"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy"
)

func newRebootCommand(c *clients, streams genericiooptions.IOStreams) *cobra.Command {
	var options deploy.RebootOptions
	cmd := &cobra.Command{
		Use:   "reboot [NAMES | FILE]",
		Short: "Drain and reboot machines over SSH, one at a time",
		Long: "Reboot machines over SSH, one at a time: workers first, the leader last. Each is drained, runs the\n" +
			"command of --run, and reboots. The next one follows when it has a new boot ID, its services are healthy,\n" +
			"and its workloads are as ready as before. A server goes only while all others are healthy, and a node\n" +
			"that you have cordoned stays cordoned.\n\n" +
			"It stops at the first failure. Run it again within a day, and it continues there.\n\n" +
			"NAMES are nodes, servers or their machines; without any, all machines are rebooted. The machines come\n" +
			"from your kubeconfig's cluster, or from a file or --servers and --workers.",
		Example: "  sheepctl cluster reboot --run 'apt-get update && apt-get -y dist-upgrade'\n" +
			"  sheepctl cluster reboot c,d\n" +
			"  sheepctl cluster reboot -f cluster.yaml --dry-run",
	}
	o := overSSH(cmd, streams, func(ctx context.Context, o deploy.Options) (err error) {
		if len(o.Machines)+len(o.Servers)+len(o.Workers) > 0 {
			err = refuseClusterFlags(cmd)
		} else if options.ServerIDs, err = c.describedMachines(ctx, &o.Spec); err != nil {
			err = fmt.Errorf("find the cluster's machines: %w; or name them with --servers and --workers", err)
		}
		if err != nil {
			return err
		}
		return deploy.Reboot(ctx, o, options)
	})
	askFirst(cmd, o)
	f := cmd.Flags()
	f.StringVar(&options.Command, "run", "", "Shell `command` that runs as root on each machine after its drain, without input; if it fails, the machine is not rebooted")
	f.Lookup("from").Hidden = true // nothing is installed
	f.Lookup("dry-run").Usage = "Check the machines, print the plan, and change nothing"
	o.Timeout = 15 * time.Minute // the firmware of a physical server takes minutes
	f.Lookup("timeout").DefValue, f.Lookup("timeout").Usage = o.Timeout.String(), "Timeout for each drain, boot and health check"
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		_, names, err := deploy.SplitArgs(args, f.Lookup("file").Value.String())
		if err == nil && len(names) > 0 {
			options.Names, err = input.List(strings.Join(names, ","))
			args = nil
		}
		switch { // an unset shell variable must not reboot everything, or skip the update
		case err != nil:
			return err
		case len(names) > 0 && len(options.Names) == 0:
			return errors.New("the list of machines is empty; to reboot all, give no argument")
		case f.Changed("run") && strings.TrimSpace(options.Command) == "":
			return errors.New("--run is empty: give a command, or leave the flag out")
		}
		return run(cmd, args)
	}
	return cmd
}

// describedMachines is machines with the SSH addresses of the cluster's description, if it has one.
func (c *clients) describedMachines(ctx context.Context, spec *deploy.Spec) (ids []string, err error) {
	d, members, err := c.description(ctx)
	if err != nil {
		return nil, err
	}
	if d == nil {
		return c.machines(ctx, spec)
	}
	spec.SSHUser = cmp.Or(spec.SSHUser, d.SSHUser)
	for _, m := range d.Machines {
		for role, list := range map[layout.Role]*[]string{layout.Server: &spec.Servers, layout.Agent: &spec.Workers} {
			if _, has := m.Services[role]; has {
				*list = append(*list, m.SSH)
			}
		}
	}
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids, nil
}
