package alert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (c commands) newReceiverGroup() *cobra.Command {
	create := &cobra.Command{
		Use:   "create [OPTIONS] RECEIVER",
		Short: "Send alerts to a webhook, a chat or a mailbox",
		Example: "echo https://chat.example.org/hooks/KEY | shoal secret create chat-url -\n" +
			"shoal alert receiver create ops --slack --url-secret chat-url",
		RunE: c.createReceiver,
	}
	create.Flags().Bool("webhook", false, "Post alerts to a webhook, in Alertmanager's JSON format")
	create.Flags().Bool("slack", false, "Post to Slack or Mattermost")
	create.Flags().Bool("heartbeat", false,
		"Call the URL every minute instead of sending alerts, for an uptime monitor")
	update := &cobra.Command{Use: "update [OPTIONS] RECEIVER", Short: "Change the settings of an alert receiver",
		RunE: c.updateReceiver}

	for _, cmd := range []*cobra.Command{create, update} {
		cmd.Args = cli.ExactArgs(1)
		cmd.Flags().StringSlice("mail", nil, "Send mail to these `addresses`")
		addFlag(cmd, "url-secret", "The `secret` that holds the URL")
		addFlag(cmd, "smtp",
			"SMTP server, as `host:port`; prefix it with smtps:// for implicit TLS, or with plain:// for no TLS")
		addFlag(cmd, "from", "Sender `address` (default: the first address in --mail)")
		addFlag(cmd, "user", "SMTP user `name` (default: the sender)")
		addFlag(cmd, "password-secret", "The `secret` that holds the SMTP password")
		addFlag(cmd, "ca-cert", "Trust the CA certificate in this PEM `file`")
		addFlag(cmd, "stack", "Send only the alerts of the stack with this `name`; * matches any text")
		addFlag(cmd, "level", "Send only alerts of at least this `level`: warning or critical")
	}

	return daemon.NewManagerGroup(c, "receiver", "Manage where alerts are sent", create, update,
		newSettingsList(c, "List alert receivers and their delivery problems", shoalapi.PathReceivers, printReceivers),
		c.newRemove("RECEIVER", "Remove receivers", shoalapi.PathReceiver))
}

func (c commands) createReceiver(cmd *cobra.Command, args []string) error {
	types := slices.DeleteFunc([]string{"webhook", "slack", "mail", "heartbeat"}, func(name string) bool {
		f := cmd.Flags().Lookup(name)
		return f.Value.String() == f.DefValue
	})
	if len(types) != 1 {
		return errors.New("give one of --webhook, --slack, --mail ADDRESS and --heartbeat")
	}

	spec := cluster.ReceiverSpec{Name: args[0], Type: cluster.ReceiverType(types[0])}
	if err := applyReceiverFlags(cmd.Flags(), &spec); err != nil {
		return err
	}
	return c.saveReceiver(cmd.Context(), shoalapi.PathReceivers, spec)
}

// saveReceiver sends a receiver's settings, and passes on the swarm's warning about them.
func (c commands) saveReceiver(ctx context.Context, path string, spec cluster.ReceiverSpec) error {
	if err := c.change(ctx, http.MethodPost, path, spec, spec.Name); err != nil {
		return err
	}

	if r, err := c.findReceiver(ctx, spec.Name); err == nil && r.Warning != "" {
		fmt.Fprintln(c.Err(), "WARNING:", r.Warning)
	}
	return nil
}

func (c commands) findReceiver(ctx context.Context, ref string) (*cluster.ReceiverStatus, error) {
	var all []cluster.ReceiverStatus
	if _, err := daemon.GetJSON(ctx, c.Cli, shoalapi.PathReceivers, &all); err != nil {
		return nil, err
	}

	i := slices.IndexFunc(all, func(r cluster.ReceiverStatus) bool { return r.Spec.Name == ref || r.ID == ref })
	if i < 0 {
		return nil, fmt.Errorf("receiver %s not found: see 'shoal alert receiver ls'", ref)
	}
	return &all[i], nil
}

func (c commands) updateReceiver(cmd *cobra.Command, args []string) error {
	r, err := c.findReceiver(cmd.Context(), args[0])
	if err != nil {
		return err
	}

	if err := applyReceiverFlags(cmd.Flags(), &r.Spec); err != nil {
		return err
	}
	return c.saveReceiver(cmd.Context(), shoalapi.PathReceiverUpdate.For(r.ID), r.Spec)
}

func applyReceiverFlags(flags *pflag.FlagSet, spec *cluster.ReceiverSpec) (err error) {
	if addresses, _ := flags.GetStringSlice("mail"); flags.Changed("mail") {
		spec.To = nil
		for _, address := range addresses {
			spec.To = append(spec.To, strings.TrimSpace(address))
		}
	}

	if f := flags.Lookup("ca-cert"); f.Changed {
		spec.CACert, err = daemon.ReadCertificates(f.Value.String())
		if err != nil {
			return fmt.Errorf("--ca-cert: %w", err)
		}
	}

	return copyFlags(flags, map[string]any{
		"url-secret":      &spec.URLSecret,
		"smtp":            &spec.SMTP,
		"from":            &spec.From,
		"user":            &spec.User,
		"password-secret": &spec.PasswordSecret,
		"stack":           &spec.Stack,
		"level":           &spec.Level,
	})
}

func printReceivers(w io.Writer, all []cluster.ReceiverStatus) {
	var problems []string
	table := daemon.NewTable(w, 0, "NAME", "TYPE", "TO", "ALERTS", "STATUS")
	for _, r := range all {
		status := "ok"
		switch {
		case r.Delivery.Problem != "":
			status = "failing"
			problems = append(problems, r.Spec.Name+": "+r.Delivery.Problem)
		case r.Delivery.SentAt.IsZero():
			status = "nothing sent yet"
		}
		if r.Warning != "" {
			problems = append(problems, r.Spec.Name+": "+r.Warning)
		}
		if r.Queued > 0 {
			status += fmt.Sprintf(", %d queued", r.Queued)
		}

		to := cmp.Or(strings.Join(r.Spec.To, ","), "secret "+r.Spec.URLSecret)
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", r.Spec.Name, r.Spec.Type, to, describeFilter(&r.Spec), status)
	}

	table.Flush()
	printNotes(w, problems)
}

func describeFilter(spec *cluster.ReceiverSpec) string {
	if spec.Type == cluster.ReceiverHeartbeat {
		return "none"
	}

	text := "all"
	if spec.Level == cluster.AlertCritical {
		text = "critical"
	}
	if spec.Stack != "" {
		text += " of " + spec.Stack
	}
	return text
}

func (c commands) newTest() *cobra.Command {
	return &cobra.Command{
		Use:   "test RECEIVER",
		Short: "Send a test message from the swarm's leader",
		Args:  cli.ExactArgs(1),
		RunE:  c.testReceiver,
	}
}

func (c commands) testReceiver(cmd *cobra.Command, args []string) error {
	var result cluster.ReceiverTest
	path := shoalapi.PathReceiverTest.For(args[0])
	if _, err := daemon.DoJSON(cmd.Context(), c.Cli, http.MethodPost, path, maxListBytes, &result); err != nil {
		return err
	}
	if result.Problem != "" {
		return fmt.Errorf("%s: not sent: %s", args[0], result.Problem)
	}

	_, err := fmt.Fprintf(c.Out(), "%s: sent, %s after %.1f s\n", args[0], result.Response, result.Took.Seconds())
	return err
}
