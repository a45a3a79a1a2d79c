package build

import (
	"maps"
	"strings"
	"testing"
)

func TestWarningAboutSecretsInTheContext(t *testing.T) {
	marker, id := strings.Repeat("A", 64), strings.Repeat("0", 64)
	begin := func(kind string) string { return "-----BEGIN " + kind + "PRIVATE KEY-----" }
	project := map[string]string{
		"compose.yaml":             "services: {web: {build: .}}",
		"src/main.py":              "print()",
		"src/keys/" + id:           "no repository without its config",
		"backups/config":           "x",
		"backups/keys/" + id:       "x",
		"backups/swarm/config":     "x",
		"backups/swarm/keys/" + id: "x",
		"deploy_key":               begin("OPENSSH ") + "\n" + marker,
		"gcp.json":                 `{"private_key": "` + begin("") + `\n` + marker + `"}`,
		"help.txt":                 "A key begins with " + begin("RSA ") + " and is long.",
		"node_modules/a/test.key":  begin("") + "\n" + marker,
		"tls/cert.pem":             "-----BEGIN CERTIFICATE-----\n" + marker,
		"tls/key.pem":              begin("RSA ") + "\r\nProc-Type: 4,ENCRYPTED\r\n",
	}

	for name, tc := range map[string]struct{ copies, ignores, want string }{
		"everything": {".", "", "the backup repository backups, the private key deploy_key, " +
			"the private key gcp.json, the private key tls/key.pem"},
		"one folder": {"tls", "", "the private key tls/key.pem"},
		"not copied": {"src", "", ""},
		"ignored":    {".", "backups\ndeploy_key\n*.json\ntls/key.pem", ""},
	} {
		t.Run(name, func(t *testing.T) {
			files := maps.Clone(project)
			files["Dockerfile"], files[".dockerignore"] = "FROM a\nCOPY "+tc.copies+" /app", tc.ignores
			_, printed := newFakeSwarm(t, "a", files).deploy(t)

			_, got, _ := strings.Cut(strings.Join(strings.Fields(printed), " "), "can copy ")
			got, _, _ = strings.Cut(got, " into the image")
			if got != tc.want {
				t.Errorf("got %q in %s, want %q", got, printed, tc.want)
			}
		})
	}
}
