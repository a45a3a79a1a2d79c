package main

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/cli/cli/config"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/config/credentials"
	"github.com/spf13/cobra"
)

// hubKey is the name under which Docker Hub's login is stored.
const hubKey = "https://index.docker.io/v1/"

// configWriters lists the commands that save the client's configuration, which must not take in Docker's logins.
var configWriters = []string{"cloud", "context", "login", "logout", "up"}

// borrowDockerLogins lets cmd use the logins of `docker login`, which is what registries' guides and CI jobs run. A
// login in Shoal's own configuration wins. DOCKER_CONFIG and --config name the only configuration.
func borrowDockerLogins(own *configfile.ConfigFile, cmd *cobra.Command) {
	home, err := os.UserHomeDir()
	path := strings.Fields(cmd.CommandPath())
	if err != nil || config.Dir() != filepath.Join(home, ".shoal") || len(path) < 2 {
		return
	}
	if slices.Contains(configWriters, path[1]) {
		return
	}

	docker, err := config.Load(filepath.Join(home, ".docker"))
	if err != nil || !docker.ContainsAuth() {
		return // a damaged file is Docker's to report
	}

	// docker/cli picks a store for a configuration that has neither one nor a login.
	written, err := config.Load(config.Dir())
	addLogins(own, docker, err != nil || written.CredentialsStore != "")
	own.Filename = "" // saving fails, instead of copying the logins
}

// addLogins points own at docker's logins for the registries that it does not name. It runs no credential helper,
// since most commands need no login. With keepStore, the registries that neither names stay with own's store.
func addLogins(own, docker *configfile.ConfigFile, keepStore bool) {
	helpers := map[string]string{} // by registry; "" stands for the file
	for key := range own.AuthConfigs {
		helpers[registryKey(key)] = own.CredentialsStore
	}
	maps.Copy(helpers, own.CredentialHelpers)

	add := func(registry, helper string) bool {
		if _, taken := helpers[registry]; taken || helper != "" && !isInstalled(helper) {
			return false
		}

		helpers[registry] = helper
		return true
	}

	for registry, helper := range docker.CredentialHelpers {
		add(registry, helper)
	}
	for _, key := range slices.Sorted(maps.Keys(docker.AuthConfigs)) {
		if add(registryKey(key), docker.CredentialsStore) {
			own.GetAuthConfigs()[registryKey(key)] = docker.AuthConfigs[key]
		}
	}

	own.CredentialHelpers = helpers
	if !keepStore && docker.CredentialsStore != "" && isInstalled(docker.CredentialsStore) {
		own.CredentialsStore = docker.CredentialsStore
	}
}

// registryKey returns the name under which docker/cli looks for the login that a configuration has under key.
func registryKey(key string) string {
	host := credentials.ConvertToHostname(key)
	if key == hubKey || host == "docker.io" {
		return hubKey
	}
	return host
}

// isInstalled reports whether a credential helper can be run. Docker Desktop leaves the name of its own behind.
func isInstalled(helper string) bool {
	_, err := exec.LookPath("docker-credential-" + helper)
	return err == nil
}
