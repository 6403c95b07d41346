//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/agent"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newNetworkCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	root := &cobra.Command{
		Use:   "network",
		Short: "Inspect the pod network",
		Long: "Inspect the pod network.\n\n" +
			"For a node's connection counts by Service, and packets denied by NetworkPolicies:\n" +
			"  sheepctl get --raw /api/v1/nodes/NAME/proxy/metrics",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.AddCommand(newTraceCommand(c, streams))
	return root
}

func newTraceCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var output, protocol string
	domain := "cluster.local"
	cmd := &cobra.Command{
		Use:   "trace POD HOST:PORT",
		Short: "Trace a connection from a pod, step by step",
		Long: "Trace a connection from a pod, step by step: DNS resolution, the Service and its endpoints,\n" +
			"NetworkPolicies, the route to the other node, and the destination.\n\n" +
			"The pod sends no packets. The result is computed from API objects, and from the agents'\n" +
			"reports on host firewalls and pings between nodes. It does not evaluate your own firewall\n" +
			"rules or check that a process listens. The exit code is 0 if the trace completes, even if\n" +
			"the connection would be refused, and 1 if the pod, name or port does not exist.",
		Example: "  sheepctl network trace web-0 db:5432\n  sheepctl network trace -n shop web-0 10.43.0.7:80 -o json\n" +
			"  sheepctl network trace web-0 kube-dns.kube-system:53 --protocol udp",
		Args: usage.Exactly(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if output != "" && output != "json" {
				return fmt.Errorf("unknown output format %q: use json, or leave -o out for text", output)
			}
			call, err := parseCall(args[0], args[1], protocol)
			if err != nil {
				return err
			}
			if call.Namespace, _, err = c.Flags.ToRawKubeConfigLoader().Namespace(); err != nil {
				return err
			}
			config, err := c.Flags.ToRESTConfig()
			if err != nil {
				return err
			}
			client, err := kubernetes.NewForConfig(config)
			if err != nil {
				return err
			}
			world, err := readWorld(cmd.Context(), client)
			if err != nil {
				return err
			}
			world.Domain = strings.Trim(domain, ".")
			trace, err := agent.NewTrace(world, call)
			if err != nil {
				return err
			}
			return printTrace(streams.Out, output, trace)
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, or empty for text")
	cmd.Flags().StringVar(&protocol, "protocol", "tcp", "Protocol of the connection: tcp, udp or sctp")
	cmd.Flags().StringVar(&domain, "dns-domain", domain, "The cluster's DNS domain, as configured on its agents")
	return cmd
}

func parseCall(pod, target, protocol string) (agent.Call, error) {
	host, port, err := net.SplitHostPort(target)
	number, bad := strconv.ParseUint(port, 10, 16)
	if err != nil || bad != nil || host == "" || number == 0 {
		return agent.Call{}, fmt.Errorf("%q is not HOST:PORT, such as db:5432 or 10.43.0.7:80", target)
	}
	p := corev1.Protocol(strings.ToUpper(protocol))
	if p != corev1.ProtocolTCP && p != corev1.ProtocolUDP && p != corev1.ProtocolSCTP {
		return agent.Call{}, fmt.Errorf("unknown protocol %q: use tcp, udp or sctp", protocol)
	}
	return agent.Call{Pod: strings.TrimPrefix(pod, "pod/"), Host: host, Port: uint16(number), Protocol: p}, nil
}

// readWorld reads what a trace looks at.
func readWorld(ctx context.Context, client kubernetes.Interface) (*agent.World, error) {
	var all metav1.ListOptions
	pods, err := client.CoreV1().Pods("").List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	nodes, err := client.CoreV1().Nodes().List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}
	services, err := client.CoreV1().Services("").List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list services: %w", err)
	}
	slices, err := client.DiscoveryV1().EndpointSlices("").List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list endpoint slices: %w", err)
	}
	policies, err := client.NetworkingV1().NetworkPolicies("").List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list network policies: %w", err)
	}
	w := &agent.World{Pods: pods.Items, Nodes: nodes.Items, Services: services.Items, Slices: slices.Items, Policies: policies.Items}
	w.Network = func(node string) (state agent.NodeNetwork, err error) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		raw, err := client.CoreV1().RESTClient().Get().Resource("nodes").Name(node).SubResource("proxy").Suffix("network").Do(ctx).Raw()
		if err == nil {
			err = json.Unmarshal(raw, &state)
		}
		return state, err
	}
	cidr, err := client.NetworkingV1().ServiceCIDRs().Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("read the service CIDR: %w", err)
	}
	for _, text := range cidr.Spec.CIDRs {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() {
			w.Range = p
		} else if err == nil {
			w.Range6 = p
		}
	}
	return w, nil
}

func printTrace(w io.Writer, output string, trace *agent.Trace) error {
	if output == "json" {
		enc := json.NewEncoder(w)
		enc.SetIndent("", "    ")
		return enc.Encode(trace)
	}
	t := screen.NewColumns(w, 3)
	t.Printf("STEP\tWHAT HAPPENS\n")
	for _, s := range trace.Steps {
		t.Printf("%s\t%s\n", s.At, s.Text)
	}
	if trace.Ends > 1 {
		t.Printf("\t%d of %d endpoints are reached; each connection gets one of them\n", trace.Reached, trace.Ends)
	}
	return t.Flush()
}
