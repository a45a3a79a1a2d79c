package anywhere

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/formatter"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

// labelNode is a synthetic label that carries the node's name through docker/cli's formatter, which uses a label's
// key as the column header.
const labelNode = "NODE"

// nodeField matches the field in {{.Node}}.
var nodeField = regexp.MustCompile(`\.Node\b`)

// extendPs adds --swarm to `ps`.
func extendPs(c *cobra.Command, cli command.Cli) {
	run := c.RunE
	all := c.Flags().Bool("swarm", false, "Show the containers of all nodes of the swarm")
	c.RunE = func(c *cobra.Command, args []string) error {
		if !*all {
			return run(c, args)
		}
		return runPs(c, cli)
	}
}

// nodeContainer is a container and the node it is on.
type nodeContainer struct {
	container.Summary
	node member
}

func runPs(c *cobra.Command, cli command.Cli) error {
	flags := c.Flags()
	boolFlag := func(name string) bool { b, err := flags.GetBool(name); return err == nil && b }
	last, err := flags.GetInt("last")
	if err != nil {
		return err
	}

	if boolFlag("latest") && last == -1 {
		last = 1
	}

	o := client.ContainerListOptions{All: boolFlag("all"), Limit: last, Size: boolFlag("size")}
	if f, ok := flags.Lookup("filter").Value.(*opts.FilterOpt); ok {
		o.Filters = f.Value()
	}

	nodes, err := listMembers(c.Context(), cli.Client())
	if err != nil {
		return err
	}

	warnDown(cli, nodes)

	var mu sync.Mutex
	var list []nodeContainer
	nodeErrs := forEachNode(c.Context(), cli, nodes, func(ctx context.Context, m member, api client.APIClient) error {
		got, err := api.ContainerList(ctx, o)
		mu.Lock()
		defer mu.Unlock()
		for _, s := range got.Items {
			list = append(list, nodeContainer{s, m})
		}

		return err
	})

	if errdefs.IsPermissionDenied(nodeErrs) {
		return fmt.Errorf("%w\n'shoal stack ps STACK' lists a stack's tasks", nodeErrs)
	}

	newest := func(a, b nodeContainer) int { return cmp.Compare(b.Created, a.Created) }
	slices.SortFunc(list, newest)
	if last > 0 {
		list = list[:min(last, len(list))]
	}

	slices.SortStableFunc(list, func(a, b nodeContainer) int {
		return cmp.Or(strings.Compare(a.node.name, b.node.name), strings.Compare(a.node.id, b.node.id))
	})

	format, _ := flags.GetString("format")
	if format == "" {
		format = cli.ConfigFile().PsFormat
	}

	if err := writeContainers(cli, list, format, boolFlag("quiet"), o.Size, !boolFlag("no-trunc")); err != nil {
		return err
	}

	return nodeErrs
}

func writeContainers(cli command.Cli, list []nodeContainer, format string, quiet, size, trunc bool) error {
	if format == formatter.JSONFormatKey && !quiet {
		return writeJSON(cli, list, trunc)
	}

	plain := make([]container.Summary, len(list))
	for i, r := range list {
		labels := map[string]string{labelNode: r.node.name}
		maps.Copy(labels, r.Labels)

		r.Labels = labels
		plain[i] = r.Summary
	}

	f := formatter.NewContainerFormat(nodeField.ReplaceAllString(format, `(.Label "`+labelNode+`")`), quiet, size)
	if !quiet && (format == "" || format == formatter.TableFormatKey) {
		f = formatter.Format(strings.Replace(string(f), "table ", `table {{.Label "`+labelNode+`"}}\t`, 1))
	}

	return formatter.ContainerWrite(formatter.Context{Output: cli.Out(), Format: f, Trunc: trunc}, plain)
}

// writeJSON writes docker/cli's JSON format with an added Node field.
func writeJSON(cli command.Cli, list []nodeContainer, trunc bool) error {
	for _, r := range list {
		var buf bytes.Buffer
		fields := map[string]any{}
		err := formatter.ContainerWrite(formatter.Context{
			Output: &buf,
			Format: formatter.JSONFormatKey,
			Trunc:  trunc,
		}, []container.Summary{r.Summary})
		if err == nil {
			err = json.Unmarshal(buf.Bytes(), &fields)
		}
		if err != nil {
			return err
		}

		fields["Node"] = r.node.name
		if err := json.NewEncoder(cli.Out()).Encode(fields); err != nil {
			return err
		}
	}

	return nil
}
