package main

import (
	"strings"

	"github.com/spf13/cobra"
)

// addExamples gives the commands below parent their lines of exampleArgs.
func addExamples(parent *cobra.Command) {
	for _, c := range parent.Commands() {
		path := c.CommandPath()
		var lines []string
		for _, args := range exampleArgs[strings.TrimPrefix(path, "shoal ")] {
			lines = append(lines, "  "+strings.TrimSpace(path+" "+args))
		}
		if len(lines) > 0 {
			c.Example = strings.Join(lines, "\n")
		}

		addExamples(c)
	}
}

// exampleArgs holds what follows a command's name in each example of its help, unless the command sets its own.
var exampleArgs = map[string][]string{
	"alert ls":              {"--all"},
	"alert receiver ls":     {""},
	"alert receiver rm":     {"ops"},
	"alert receiver update": {"--level critical ops"},
	"alert rule ls":         {""},
	"alert rule rm":         {"busy"},
	"alert rule update":     {"--for 5m service-short", "--off node-memory"},
	"alert silence ls":      {""},
	"alert silence rm":      {"x7k2m9q4w1ab"},
	"alert test":            {"ops"},

	"backup create":   {"--all --key-secret s3 offsite s3:https://example.org/b", "--all local /mnt/backups"},
	"backup ls":       {"", "offsite"},
	"backup password": {"offsite >password.txt"},
	"backup prune":    {"--password-file password.txt --dry-run /srv/restic/shop"},
	"backup rm":       {"offsite"},
	"backup status":   {""},
	"backup update":   {"--all offsite", "--keep 7d,4w,12m offsite"},

	"compose build":    {"--pull web"},
	"compose config":   {"--services"},
	"compose cp":       {"db:/backups/dump.sql .", "logo.png web:/uploads"},
	"compose down":     {""},
	"compose exec":     {"db psql -U postgres"},
	"compose images":   {""},
	"compose kill":     {"--signal HUP web"},
	"compose logs":     {"--follow --tail 20 web"},
	"compose port":     {"web 80"},
	"compose ps":       {"--all web"},
	"compose pull":     {""},
	"compose restart":  {"web"},
	"compose rm":       {"--stop worker"},
	"compose run":      {"web python migrate.py"},
	"compose start":    {"worker"},
	"compose stop":     {"worker"},
	"compose top":      {"web"},
	"compose up":       {"", "--pull always web"},
	"compose version":  {"--short"},
	"compose validate": {"", "--mode compose prod.yaml"},

	"config rotate":   {"shop_nginx nginx.conf"},
	"config versions": {"shop_nginx"},

	"console":              {""},
	"console 2fa optional": {""},
	"console 2fa require":  {""},
	"console 2fa reset":    {"anna"},
	"console activity":     {"--stack shop --since 7d"},
	"console ca":           {"--pin", ">ca.pem"},
	"console grant":        {"anna viewer operator:shop", "group:ops admin"},
	"console logout":       {"anna"},
	"console serve":        {"--host console.example.org", "--self-signed"},
	"console stop":         {""},
	"console user create":  {"--role operator:shop anna"},
	"console user ls":      {""},
	"console user reset":   {"anna"},
	"console user rm":      {"anna"},

	"context login":  {"https://console.example.org:8443"},
	"context logout": {""},
	"context token":  {""},

	"deploy": {"", "--dry-run", "-f compose.yaml -f prod.yaml -p shop", "--preview pr-12"},

	"dns add":     {"--provider cloudflare --secret cf-token example.org"},
	"dns ls":      {""},
	"dns reclaim": {"www.example.org"},
	"dns rm":      {"example.org"},
	"dns zones":   {""},

	"doctor": {"", "--peer 198.51.100.1"},

	"edge cert add": {"site-tls"},
	"edge cert ls":  {""},
	"edge cert rm":  {"site-tls"},
	"edge disable":  {""},
	"edge enable":   {"--email ops@example.org", "--trusted-proxy cloudflare"},
	"edge ls":       {""},

	"network check": {"", "shop_default"},

	"node readmit": {"node4", "--from 198.51.100.7 node4"},
	"node retire":  {"node4"},

	"policy apply":   {"'shop*'"},
	"policy inspect": {"shop"},
	"policy ls":      {""},
	"policy rm":      {"'shop*'"},

	"registry login":  {"-u bot --password-stdin ghcr.io/acme <token.txt"},
	"registry logout": {"ghcr.io/acme"},
	"registry ls":     {""},

	"env accept": {"-p shop"},
	"env get":    {"SITE"},
	"env import": {".env", "--previews .env.preview"},
	"env ls":     {"-p shop"},
	"env rm":     {"LOG_LEVEL", "--all -p shop"},
	"env set":    {"SITE=shop.example.org", "--generate DB_PASSWORD"},

	"files ignore": {"data/settings.json", "--undo data/settings.json"},
	"files pull":   {"", "data/uploads", "--replaced"},
	"files push":   {"data/settings.json"},
	"files status": {"", "data"},

	"secret rotate":   {"shop_password password.txt"},
	"secret versions": {"shop_password"},

	"service autoscale": {"shop_web"},
	"service explain":   {"shop_web"},
	"service promote":   {"shop_web"},
	"service rebalance": {"shop_web"},
	"service schedule":  {"", "shop_report"},

	"setup": {"--zone a"},

	"stack diff":      {"shop"},
	"stack follow":    {"--git https://git.example.org/acme/shop#main shop"},
	"stack following": {"shop"},
	"stack history":   {"shop", "--show 3 shop"},
	"stack logs":      {"--follow --since 10m shop"},
	"stack plan":      {"-c compose.yaml shop"},
	"stack restore":   {"shop", "--at 'yesterday 18:00' shop"},
	"stack rollback":  {"shop", "--to 3 --wait shop", "--with-data shop", "--with-data --to shop_data@1 shop"},
	"stack protect":   {"shop"},
	"stack unprotect": {"shop"},
	"stack sleep":     {"shop"},
	"stack wake":      {"shop"},
	"stack sync":      {"shop"},
	"stack unfollow":  {"shop"},

	"status": {"", "shop"},

	"swarm backup":         {"--with-images swarm.backup", "--to offsite"},
	"swarm finish-upgrade": {""},
	"swarm health":         {"--format json"},
	"swarm import":         {"--dry-run --secrets ./secrets ssh://root@old-manager"},
	"swarm rotate-keys":    {"", "--repository offsite=rest:https://example.org/b2"},
	"swarm restore":        {"swarm.backup", "--place /mnt/backups --password-file password.txt"},

	"takeover": {"--dry-run", "blog", "--undo blog"},

	"token create": {"--role operator:shop --safe-policy ci"},
	"token ls":     {""},
	"token rm":     {"ci"},

	"uninstall": {""},

	"upgrade": {"--dry-run", "node7", ""},

	"volume adopt":   {"node2 shop_db"},
	"volume backup":  {"shop_db"},
	"volume forget":  {"node2:shop_db"},
	"volume move":    {"shop_db node3"},
	"volume recover": {"shop_db"},
	"volume restore": {"shop_db", "--at '2026-12-17 14:30' shop_db"},
	"volume update":  {"--copies 1 shop_db", "--backup offsite --keep 7d,4w,12m shop_db"},
}
