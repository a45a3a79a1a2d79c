package lab_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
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

// TestPreviewHasNoPlantedValue plants a value in production's rows, dump, variables and secrets, and searches a preview.
func TestPreviewHasNoPlantedValue(t *testing.T) {
	pl := newPreviewLab(t, 1)
	ci := pl.createToken(1, "ci", "previewer:cafe")
	pl.shoal(1, "backup", "create", "offsite", filepath.Join(pl.Dir(), "backups"))
	pl.shoal(1, "network", "create", "-d", "overlay", "--label", "shoal.shared=true", "common")
	pl.shoal(1, "env", "set", "-p", "cafe", "--no-deploy", "STORED="+guestSecret)

	const ignored = ".git\n.env\ndb_password.txt\napi.key\n"
	pl.commit("cafe", "Plant", map[string]string{
		"compose.override.yaml": plantedOverride,
		"compose.preview.yaml":  "services: {web: {env_file: !reset []}}",
		".dockerignore":         ignored,
		".env":                  "FROM_DOTENV=" + guestSecret,
		".env.prod":             "FROM_ENV_FILE=" + guestSecret,
		"api.key":               guestSecret,
		"settings.js":           "api = 'https://" + edgeSite + "'",
	})
	pl.mustDeploy("")
	pl.query("cafe", "checkpoint")
	pl.shoal(1, "exec", "cafe_db.1", "sh", "-c", "echo "+guestSecret+" >/exports/guests.csv")
	_, err := pl.Shoal(t.Context(), 1, "volume", "backup", "cafe_dump")
	pl.check(err)

	// The same search must find each of them in production.
	inProduction := strings.Join(pl.findPlanted("cafe"), "\n")
	for _, want := range []string{
		"cafe_data", "all.sql", "guests.csv", "/app/.env.prod", "/run/secrets/api_key",
		"FROM_DOTENV", "FROM_ENV_FILE", "STORED", "the spec of cafe_web",
	} {
		if !strings.Contains(inProduction, want) {
			t.Errorf("the search of production finds\n%s\nwant %s too", inProduction, want)
		}
	}

	pl.shoal(1, "stack", "previews", "cafe", "--share", "common")
	pl.wantFailure(ci, "would give .env.prod to the preview", "--preview", "pr-0")
	pl.commit("cafe", "Ignore", map[string]string{".dockerignore": ignored + ".env.prod"})

	out := pl.mustDeploy(ci, "--preview", "pr-1", "--with-data")
	for _, want := range []string{"dump starts empty", "exports starts empty", edgeSite + " in settings.js"} {
		if !strings.Contains(out, want) {
			t.Errorf("the deploy does not say %q", want)
		}
	}

	// Both stacks have a "db" on the shared network, and each must get its own.
	pl.waitPage("kim:sesame@web-pr-1"+previewDomain, scrubbedSecret)
	pl.waitPage(edgeSite, guestSecret)
	pl.checkOwnAddress("pr-1")
	if found := pl.findPlanted("cafe--pr-1"); len(found) > 0 {
		t.Errorf("the preview has production's value in %q", found)
	}
}

// findPlanted returns where a stack has guestSecret: in specs, variables, secrets, the built image's files or volumes.
func (pl previewLab) findPlanted(stack string) (places []string) {
	const search = `env | grep -F "$0"; grep -RlsF "$0" /app /run/secrets /home /root /tmp; true`
	for _, service := range []string{stack + "_web", stack + "_db"} {
		found := pl.shoal(1, "exec", "-u", "0", service+".1", "sh", "-c", search, guestSecret)
		places = append(places, strings.Fields(found)...)
		if strings.Contains(pl.shoal(1, "service", "inspect", service), guestSecret) {
			places = append(places, "the spec of "+service)
		}
	}

	for _, volume := range []string{stack + "_data", stack + "_dump", stack + "_exports"} {
		dir := pl.shoal(1, "volume", "inspect", "--format", "{{.Mountpoint}}", volume)
		pl.check(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if data, _ := os.ReadFile(path); strings.Contains(string(data), guestSecret) { // a folder has none
				places = append(places, volume+": "+filepath.Base(path))
			}
			return err
		}))
	}
	return slices.Compact(places)
}
