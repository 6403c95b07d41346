package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire/notification"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

const notifyAddHelp = `Send a test message to a URL, and add it as a target if the message is accepted.

  mail          smtp://USER:PASSWORD@HOST:587?to=ADDRESS&from=ADDRESS, or smtps:// for port 465
  slack         the incoming webhook of Slack, Mattermost, Rocket.Chat or Discord
  ntfy          https://ntfy.sh/TOPIC, or https://:TOKEN@HOST/TOPIC
  alertmanager  http://HOST:9093
  json          any URL that takes a POST
  heartbeat     a URL that gets a GET every 30 s while the cluster can write, unless all other targets fail

The type is derived from well-known URLs, and is otherwise json. No command shows the URL again.
With - as the URL it is read from standard input, and stays out of your shell's history.`

const notifySilenceHelp = `Send no messages for a time, at most 30d. A pattern limits the silence to some findings:

  a subject    node/d, host/shop.example.com or deployment/shop/web, as sheepctl doctor prints it
  a namespace  namespace/staging
  a check      spread
  both         spread:namespace/staging, or a finding's key

A * stands for any text. A failing site is announced even if its cause is silenced.

A silence replaces an earlier one with the same pattern. The duration 0 ends it, or without a pattern all
silences. Problems that outlast a silence are announced then. Heartbeats go on.`

// maxNotifyInput limits a URL on standard input. The server's own limit is lower.
const maxNotifyInput = 16 << 10

func newNotifyCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "notify",
		Short: "Have the cluster tell you of problems by mail, chat, ntfy, Alertmanager or webhook",
		Long: "Have the cluster tell you of problems. Each target gets one message when a finding of `sheepctl doctor`\n" +
			"has lasted, and one when it has ended. Only administrators may use these commands.",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 { // it may be a secret URL, so it is not quoted
				return errors.New("unknown command: `sheepctl notify` has add, list, test, remove and silence")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newNotifyAdd(c, streams), newNotifyList(c, streams), newNotifyTest(c, streams), newNotifyRemove(c, streams), newNotifySilence(c, streams))
	return cmd
}

func callNotify(ctx context.Context, c *apiclient.Client, path string, req notification.Request) (status notification.Status, err error) {
	if path == notification.Path {
		err = c.Call(ctx, http.MethodGet, path, nil, &status)
	} else {
		err = c.Call(ctx, http.MethodPost, path, req, &status)
	}
	return status, err
}

func newNotifyAdd(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var req notification.Request
	var caFile string
	cmd := &cobra.Command{
		Use:   "add URL",
		Short: "Test a target, and add it",
		Long:  notifyAddHelp,
		Example: "  sheepctl notify add https://ntfy.sh/my-secret-topic\n" +
			"  sheepctl notify add 'smtp://ops%40example.com:PASSWORD@mail.example.com?to=me@example.com'\n" +
			"  sheepctl notify add --type slack --name chat - < webhook.txt",
		Args: usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			for _, name := range []string{"name", "type", "ca-file"} {
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
					return fmt.Errorf("--%s is empty: give a value, or leave it out", name)
				}
			}
			if req.URL, err = readTargetURL(args[0], streams.In); err != nil {
				return err
			}
			if caFile != "" {
				ca, err := input.ReadFile(caFile)
				if err != nil {
					return fmt.Errorf("--ca-file: %w", err)
				}
				if req.CA = string(ca); req.CA == "" {
					return fmt.Errorf("--ca-file: %s is empty", caFile)
				}
			}
			fmt.Fprintln(streams.ErrOut, "sending a test message")
			status, err := callNotify(cmd.Context(), c, notification.PathAdd, req)
			if err != nil {
				return err
			}
			for _, t := range status.Targets {
				fmt.Fprintf(streams.Out, "added %s target %s: %s accepted the test\n", t.Type, t.Name, t.Destination)
				if t.Type == "json" && req.Type == "" {
					fmt.Fprintln(streams.ErrOut, "It gets plain JSON. If it is a chat, ntfy or a heartbeat, remove it, and add it again with --type.")
				}
			}
			printNotifyHolds(streams.ErrOut, status)
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&req.Type, "type", "", "Protocol of the target: mail, slack, ntfy, alertmanager, json or heartbeat (default: derived from the URL)")
	f.StringVar(&req.Name, "name", "", "Name of the target in commands and findings (default: its type)")
	f.StringVar(&caFile, "ca-file", "", "PEM file with the CA certificates to trust for this target, instead of the system's")
	return cmd
}

func readTargetURL(arg string, stdin io.Reader) (string, error) {
	if arg != "-" {
		return input.Trim(arg), nil
	}
	text, err := io.ReadAll(io.LimitReader(stdin, maxNotifyInput))
	if err == nil {
		text, err = input.Text(text)
	}
	if err != nil {
		return "", fmt.Errorf("read the URL from standard input: %w", err)
	}
	return input.Trim(string(text)), nil
}

func newNotifyList(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "Show the targets without their secrets, and whether messages arrive",
		Args:  usage.Exactly(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := printing.CheckTextOrJSON(output); err != nil {
				return err
			}
			status, err := callNotify(cmd.Context(), c, notification.Path, notification.Request{})
			if err != nil {
				return err
			}
			if output == "json" {
				return printing.JSON(streams.Out, status)
			}
			err = printNotifyTargets(streams.Out, status.Targets)
			printNotifyHolds(streams.Out, status)
			return err
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, or empty for text")
	return cmd
}

func printNotifyTargets(w io.Writer, targets []notification.Target) error {
	if len(targets) == 0 {
		_, err := fmt.Fprintln(w, "The cluster tells nobody of its problems. Add a target with `sheepctl notify add URL`.")
		return err
	}
	table := screen.NewColumns(w, 2)
	table.Printf("NAME\tTYPE\tDESTINATION\tSTATE\n")
	for _, t := range targets {
		state := "nothing sent by this leader yet"
		switch {
		case t.Error != "":
			state = "failing: " + t.Error
		case !t.Delivered.IsZero():
			state = "delivered at " + t.Delivered.Format(time.RFC3339)
		}
		table.Printf("%s\t%s\t%s\t%s\n", t.Name, t.Type, t.Destination, state)
	}
	return table.Flush()
}

// printNotifyHolds says what keeps messages from being sent.
func printNotifyHolds(w io.Writer, status notification.Status) {
	if !status.SilencedUntil.IsZero() {
		fmt.Fprintf(w, "Notifications are silenced until %s. `sheepctl notify silence 0` ends that.\n", status.SilencedUntil.Format(time.RFC3339))
	}
	for _, s := range status.Silences {
		covered := fmt.Sprintf("%d finding(s) now", s.Findings)
		if s.Findings == 0 {
			covered = "no finding now; `sheepctl doctor` shows the checks and subjects"
		}
		fmt.Fprintf(w, "%s is silenced until %s, and matches %s. `sheepctl notify silence 0 '%[1]s'` ends that.\n",
			s.Match, s.Until.Format(time.RFC3339), covered)
	}
	if status.Paused {
		fmt.Fprintln(w, "Notifications and heartbeats are paused after a restore. Unless this is a rehearsal, run `sheepctl cluster confirm-restore`.")
	}
}

func newNotifyTest(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "test [NAME]",
		Short: "Send a test message to one target, or to all",
		Long:  "Send a test message to one target, or to all, also during a silence. The exit code is 1 if one of them fails.",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 || len(args) == 1 && args[0] == "" {
				return usage.Error(cmd)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			status, err := callNotify(cmd.Context(), c, notification.PathTest, notification.Request{Name: strings.Join(args, "")})
			if err != nil {
				return err
			}
			var failed []error
			for _, t := range status.Targets {
				if t.Error != "" {
					failed = append(failed, fmt.Errorf("target %s failed: %s", t.Name, t.Error))
				} else {
					fmt.Fprintf(streams.Out, "%s: %s accepted the test\n", t.Name, t.Destination)
				}
			}
			printNotifyHolds(streams.ErrOut, status)
			return errors.Join(failed...)
		},
	}
}

func newNotifyRemove(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a target",
		Args:  usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := callNotify(cmd.Context(), c, notification.PathRemove, notification.Request{Name: args[0]}); err != nil {
				return err
			}
			_, err := fmt.Fprintln(streams.Out, "removed target", args[0])
			return err
		},
	}
}

func newNotifySilence(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "silence DURATION [PATTERN]",
		Short: "Send no messages for a time, about some findings or all",
		Long:  notifySilenceHelp,
		Example: "  sheepctl notify silence 2h\n  sheepctl notify silence 7d namespace/staging\n" +
			"  sheepctl notify silence 0 namespace/staging\n  sheepctl notify silence 0",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) > 2 {
				return usage.Error(cmd)
			}
			if len(args) == 2 && args[1] == "" {
				return errors.New("the pattern is empty: give one, or leave it out to silence all findings")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			d, err := input.Duration(args[0])
			if err != nil {
				return fmt.Errorf("the duration of the silence: %w", err)
			}
			if f := cmd.Flag("namespace"); f != nil && f.Changed {
				fmt.Fprintln(streams.ErrOut, "Warning: --namespace does not limit a silence; the pattern namespace/NAME does.")
			}
			req := notification.Request{Duration: d, Match: strings.Join(args[1:], "")}
			status, err := callNotify(cmd.Context(), c, notification.PathSilence, req)
			if err != nil {
				return err
			}
			if status.SilencedUntil.IsZero() && len(status.Silences) == 0 {
				fmt.Fprintln(streams.Out, "Notifications are not silenced.")
			}
			printNotifyHolds(streams.Out, status)
			return nil
		},
	}
}
