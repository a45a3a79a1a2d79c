package service

import (
	"fmt"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
)

// labelFlags lists the flags of `create` and `update` that are shorthand for a service label. The daemon sees only
// the label, which any other client can set too.
var labelFlags = []struct {
	flag  string
	label string
	kind  string // value type shown in the help
	usage string
}{
	{"schedule", labelSchedule, "string",
		`Run the job on a schedule ("0 3 * * *", "@daily", "@every 1h")`},
	{"schedule-timezone", labelSchedule + ".timezone", "string",
		`Time zone of the schedule ("Europe/Berlin") (default "UTC")`},
	{"schedule-concurrency", labelSchedule + ".concurrency", "string",
		`Action when a run is due while another is in progress ("forbid", "replace") (default "forbid")`},
	{"schedule-deadline", labelSchedule + ".deadline", "duration",
		`How late a run may start (default "1h")`},
	{"schedule-suspend", labelSchedule + ".suspend", "bool",
		"Suspend the schedule"},

	{"http", labelHTTP, "list",
		`Serve at HOST[/PATH][=PORT] through the reverse proxy ("www.example.org=8080")`},
	{"dns-name", labelDNS, "list",
		`Publish the swarm's addresses under this DNS name while a task runs ("www.example.org")`},
	{"publish-address", labelPublish + "address", "list",
		`Publish ports only on these node addresses ("10.0.0.0/8,192.0.2.7")`},
	{"publish-masquerade", labelPublish + "masquerade", "bool",
		"Show tasks the address of the receiving node instead of the client's"},
	{"sticky", labelSticky, "bool",
		"Send new connections from the same address to the same task"},
	{"data", "shoal.data", "string",
		`Volume affinity: keep tasks on the node with their data, or use any node ("follow", "any")`},
	{"rebalance", labelRebalance, "string",
		`Move tasks when nodes join or return ("auto", "manual") (default "manual")`},

	{"update-canary", cluster.LabelCanary, "uint",
		"Number of extra tasks that test an update before it is rolled out"},
	{"update-canary-share", cluster.LabelCanaryShare, "percent",
		"Share of the edge's requests for the canaries, up to 50% (default their share of the tasks)"},
	{"update-promote", cluster.LabelCanaryPromote, "duration",
		`How long canaries must stay healthy, or "manual" (default "5m")`},

	{"autoscale-min", labelAutoscale + "min", "uint",
		"Minimum number of replicas when autoscaling (default 1)"},
	{"autoscale-max", labelAutoscale + "max", "uint",
		"Maximum number of replicas; enables autoscaling"},
	{"autoscale-cpu", labelAutoscale + "cpu", "percent",
		"Target average CPU usage, in percent of the reservation or else the limit"},
	{"autoscale-memory", labelAutoscale + "memory", "percent",
		"Target average memory usage, in percent of the reservation or else the limit"},
	{"autoscale-connections", labelAutoscale + "connections", "float",
		"Target average of new routing mesh connections per second and task"},
	{"autoscale-up-window", labelAutoscale + "up-window", "duration",
		`How long usage must stay high before scaling up (default "0s")`},
	{"autoscale-down-window", labelAutoscale + "down-window", "duration",
		`How long usage must stay low before scaling down (default "5m")`},
	{"autoscale-up-step", labelAutoscale + "up-step", "uint",
		"Maximum replicas to add at a time (default 4, or the current number if higher)"},
	{"autoscale-down-step", labelAutoscale + "down-step", "uint",
		"Maximum replicas to remove at a time (default unlimited)"},
	{"autoscale-tolerance", labelAutoscale + "tolerance", "float",
		"Fraction by which usage may deviate from its target (default 0.1)"},
}

const (
	labelSchedule  = "shoal.schedule"
	labelAutoscale = "shoal.autoscale."
	labelRebalance = "shoal.rebalance"
	labelPublish   = "shoal.publish."
	labelHTTP      = "shoal.http"
	labelDNS       = "shoal.dns"
	labelSticky    = "shoal.sticky"
)

// addLabelFlags adds [labelFlags] to `service create` or `service update`.
func addLabelFlags(c *cobra.Command) {
	create := c.Name() == "create"
	for _, l := range labelFlags {
		usage := l.usage
		if !create {
			usage += `; "" unsets it`
		}

		if l.kind == "bool" {
			c.Flags().Bool(l.flag, false, l.usage)
			continue
		}

		c.Flags().Var(&rawValue{kind: l.kind}, l.flag, usage)
	}

	run := c.RunE
	c.RunE = func(cmd *cobra.Command, args []string) error {
		if err := writeLabels(cmd, create); err != nil {
			return err
		}

		return run(cmd, args)
	}
}

// rawValue is a flag value that accepts any string and leaves parsing to the daemon.
type rawValue struct{ value, kind string }

func (v *rawValue) String() string { return v.value }
func (v *rawValue) Type() string   { return v.kind }

// Set replaces the value, or appends to it if the flag is a list.
func (v *rawValue) Set(value string) error {
	if v.kind == "list" && v.value != "" {
		if value == "" { // as from an unset variable
			return fmt.Errorf("an empty value would drop %q: remove one of them", v.value)
		}
		value = v.value + "," + value
	}

	v.value = value
	return nil
}

// writeLabels translates the label flags on the command line into --label, --label-add or --label-rm.
func writeLabels(cmd *cobra.Command, create bool) error {
	for _, l := range labelFlags {
		f := cmd.Flags().Lookup(l.flag)
		if !f.Changed {
			continue
		}

		value := f.Value.String()
		name, arg := "label-add", l.label+"="+value
		switch empty := value == "" || l.kind == "bool" && value == "false"; {
		case empty && create:
			if value != "" {
				continue
			}

			return fmt.Errorf("--%s must not be empty", l.flag)
		case create:
			name = "label"
		case empty:
			name, arg = "label-rm", l.label
		}

		if err := cmd.Flags().Set(name, arg); err != nil {
			return err
		}
	}

	return nil
}
