package main

import (
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/spf13/cobra"
)

// guidePrefix begins a line that points to a page of the manual.
const guidePrefix = "Guide: shoal docs "

// rolesGuide says what each role may do.
const rolesGuide = "team"

// guides names the page of the manual that explains each command. A subcommand without a row has its parent's page.
var guides = []struct{ page, commands string }{
	{"alerts", "alert"},
	{"cloud", "cloud"},
	{"backups", "backup, volume backup, volume restore, swarm backup, swarm restore"},
	{"backups#restore-one-stack", "stack restore"},
	{"backups#replace-all-keys-after-a-break-in", "swarm rotate-keys"},
	{"images#builds", "compose build"},
	{"rolling-updates#canaries", "service promote"},
	{"edge#custom-tls-certificates", "edge cert"},
	{"git#deploy-from-a-cicd-pipeline", "context token"},
	{"console", "console"},
	{"deploy", "deploy, compose, status, stack"},
	{"edge", "edge, stack maintenance"},
	{"environment", "env"},
	{"environment#secrets-and-configs", "secret, config"},
	{"high-availability#failover-between-regions-with-dns", "dns"},
	{"files", "files"},
	{"git", "stack follow, stack following, stack sync, stack unfollow"},
	{"logs-and-metrics", "compose logs, service logs, stack logs, top"},
	{"machines", "up, setup, node retire, node reboot"},
	{"moving", "takeover, swarm import"},
	{"logs-and-metrics#disk-space", "system df"},
	{"networks", "network"},
	{"migrations", "debug, port-forward, service run, compose run, compose exec"},
	{"policies", "policy"},
	{"networks#ports-with-an-ip-allowlist", "ports, unlock, stack restrictions"},
	{"previews", "stack previews"},
	{"deploy#protect-a-stack", "stack protect, stack unprotect"},
	{"reference/compose", "compose config, compose validate"},
	{"reference/doctor", "doctor"},
	{"reference/swarm", "node readmit"},
	{"images#private-registries", "registry"},
	{"rolling-updates", "service update, service rollback"},
	{"scaling", "service scale, service autoscale"},
	{"migrations#scheduled-jobs-cron", "service schedule"},
	{"services#scheduling-and-placement", "service explain, service rebalance"},
	{"scaling#sleep-scale-to-zero", "stack sleep, stack wake"},
	{"scripts", "compose schema"},
	{"services", "service"},
	{"swarm#several-swarms", "context"},
	{"swarm", "swarm, node"},
	{rolesGuide, "console serve, console stop, console user, console grant, console logout, console activity, " +
		"console 2fa"},
	{"team#tokens-for-the-api", "token, console ca"},
	{"team#sign-in-from-the-command-line", "context login, context logout"},
	{"install#uninstall-shoal", "uninstall"},
	{"upgrading", "upgrade, swarm finish-upgrade"},
	{"volumes", "volume"},
}

// findGuide returns the page that explains c, or "" if there is none.
func findGuide(c *cobra.Command) string {
	for ; c.HasParent(); c = c.Parent() {
		path := strings.TrimPrefix(c.CommandPath(), "shoal ")
		for _, row := range guides {
			for name := range strings.SplitSeq(row.commands, ", ") {
				if name == path {
					return row.page
				}
			}
		}
	}
	return ""
}

// printGuide ends the help of c with a pointer to its guide.
func printGuide(c *cobra.Command) {
	if page := findGuide(c); page != "" {
		fmt.Fprintf(c.OutOrStdout(), "\n%s%s\n", guidePrefix, page)
	}
}

// pointToRolesGuide adds a pointer to the error of a request that the remote API has forbidden. Only callers of the
// remote API have a role.
func pointToRolesGuide(err error) error {
	if !errdefs.IsPermissionDenied(err) {
		return err
	}
	return fmt.Errorf("%w\n%s%s", err, guidePrefix, rolesGuide)
}
