package deploy_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// plantedOverride adds the dump of the guide on backups, a later volume, variables and a shared network.
const plantedOverride = `
services:
  web:
    env_file: .env.prod
    environment: {FROM_DOTENV: "${FROM_DOTENV:-}", STORED: "${STORED:-}"}
    secrets: [api_key]
    networks: [default, common]
  db:
    volumes: ["dump:/dump", "exports:/exports"]
    networks: [common]
secrets: {api_key: {file: api.key}}
networks: {common: {external: true}}
volumes:
  exports:
  dump:
    labels:
      shoal.backup: offsite
      shoal.before: pg_dumpall -U postgres -f /dump/all.sql
`

// TestPreviewHasNoPlantedValue plants a value in production's rows, dump, variables and secrets, and searches a
// preview.
func TestPreviewHasNoPlantedValue(t *testing.T) {
	pl := e2e.NewPreviewLab(t, 1)
	ci := pl.CreateToken(1, "ci", "previewer:cafe")
	pl.CLI(1, "backup", "create", "offsite", filepath.Join(pl.Dir(), "backups"))
	pl.CLI(1, "network", "create", "-d", "overlay", "--label", "shoal.shared=true", "common")
	pl.CLI(1, "env", "set", "-p", "cafe", "--no-deploy", "STORED="+e2e.GuestSecret)

	const ignored = ".git\n.env\ndb_password.txt\napi.key\n"
	pl.Commit("cafe", "Plant", map[string]string{
		"compose.override.yaml": plantedOverride,
		"compose.preview.yaml":  "services: {web: {env_file: !reset []}}",
		".dockerignore":         ignored,
		".env":                  "FROM_DOTENV=" + e2e.GuestSecret,
		".env.prod":             "FROM_ENV_FILE=" + e2e.GuestSecret,
		"api.key":               e2e.GuestSecret,
		"settings.js":           "api = 'https://" + e2e.EdgeSite + "'",
	})
	pl.MustDeploy("")
	pl.Query("cafe", "checkpoint")
	pl.CLI(1, "exec", "cafe_db.1", "sh", "-c", "echo "+e2e.GuestSecret+" >/exports/guests.csv")
	_, err := pl.Shoal(t.Context(), 1, "volume", "backup", "cafe_dump")
	pl.Check(err)

	// The same search must find each of them in production.
	inProduction := strings.Join(findPlanted(pl, "cafe"), "\n")
	for _, want := range []string{
		"cafe_data", "all.sql", "guests.csv", "/app/.env.prod", "/run/secrets/api_key",
		"FROM_DOTENV", "FROM_ENV_FILE", "STORED", "the spec of cafe_web",
	} {
		if !strings.Contains(inProduction, want) {
			t.Errorf("the search of production finds\n%s\nwant %s too", inProduction, want)
		}
	}

	pl.CLI(1, "stack", "previews", "cafe", "--share", "common")
	wantFailure(pl, ci, "would give .env.prod to the preview", "--preview", "pr-0")
	pl.Commit("cafe", "Ignore", map[string]string{".dockerignore": ignored + ".env.prod"})

	out := pl.MustDeploy(ci, "--preview", "pr-1", "--with-data")
	for _, want := range []string{"dump starts empty", "exports starts empty", e2e.EdgeSite + " in settings.js"} {
		if !strings.Contains(out, want) {
			t.Errorf("the deploy does not say %q", want)
		}
	}

	// Both stacks have a "db" on the shared network, and each must get its own.
	pl.WaitPage("kim:sesame@web-pr-1"+e2e.PreviewDomain, scrubbedSecret)
	pl.WaitPage(e2e.EdgeSite, e2e.GuestSecret)
	checkOwnAddress(pl, "pr-1")
	if found := findPlanted(pl, "cafe--pr-1"); len(found) > 0 {
		t.Errorf("the preview has production's value in %q", found)
	}
}

// findPlanted returns where a stack has GuestSecret: in specs, variables, secrets, the built image's files or volumes.
func findPlanted(pl e2e.PreviewLab, stack string) (places []string) {
	const search = `env | grep -F "$0"; grep -RlsF "$0" /app /run/secrets /home /root /tmp; true`
	for _, service := range []string{stack + "_web", stack + "_db"} {
		found := pl.CLI(1, "exec", "-u", "0", service+".1", "sh", "-c", search, e2e.GuestSecret)
		places = append(places, strings.Fields(found)...)
		if strings.Contains(pl.CLI(1, "service", "inspect", service), e2e.GuestSecret) {
			places = append(places, "the spec of "+service)
		}
	}

	for _, volume := range []string{stack + "_data", stack + "_dump", stack + "_exports"} {
		dir := pl.CLI(1, "volume", "inspect", "--format", "{{.Mountpoint}}", volume)
		pl.Check(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if data, _ := os.ReadFile(path); strings.Contains(string(data), e2e.GuestSecret) { // a folder has none
				places = append(places, volume+": "+filepath.Base(path))
			}
			return err
		}))
	}
	return slices.Compact(places)
}
