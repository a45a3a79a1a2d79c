package deploy_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// TestFollowGitKeepsToTheGuards follows a stack that `stack deploy` has made, with a value that Git does not have.
func TestFollowGitKeepsToTheGuards(t *testing.T) {
	const compose = `services:
  web:
    build: .
    image: hello:1
    environment: [PW=%s]
    deploy: {update_config: {monitor: 1s}}
`
	fl := newFollowLab(t, 1)
	fl.CreateSecret("shop", "shop_git", e2e.GitToken)
	file := fl.WriteFile("compose.yaml", fmt.Sprintf(compose, "hunter2"))
	fl.CLI(1, "stack", "deploy", "--wait", "-c", file, "shop")
	fl.Commit("shop", "Release", map[string]string{
		"compose.yaml": fmt.Sprintf(compose, "$PASSWORD"),
		"Dockerfile":   "FROM hello:2\n",
	})

	for _, c := range []struct{ flags, state, says string }{
		{"", "failed", "not this commit's code"},
		{"--allow unbuilt", "failed", "--allow empty-values"},
		{"--build --allow empty-values", "deployed", "Warning: shop_web loses the value of PW"},
	} {
		follow := []string{"stack", "follow", "--safe-policy=false", "-d", "--git", fl.Url + "shop", "--ca",
			fl.CaFile, "--secret", "shop_git"}
		fl.CLI(1, append(follow, strings.Fields(c.flags+" shop")...)...)
		fl.WaitPrints(1, "stack following shop", "State: "+c.state, c.says, "PASSWORD is not set")
	}
	fl.WaitPrints(1, "service ls", "swarm.alt/shop/web")
}

// TestFollowGitKeepsProfiles follows a stack that was deployed by hand with a profile.
func TestFollowGitKeepsProfiles(t *testing.T) {
	const compose = `x-all: &all {image: "hello:1", deploy: {update_config: {monitor: 1s}}}
services:
  web: *all
  proxy: {<<: *all, profiles: [prod]}
  extra: {<<: *all, profiles: [%s]}
`
	fl := newFollowLab(t, 1)
	fl.CreateSecret("shop", "shop_git", e2e.GitToken)
	first := fmt.Sprintf(compose, "always")
	fl.CLI(1, "deploy", "-p", "shop", "-f", fl.WriteFile("compose.yaml", first), "--profile", "prod")

	fl.Commit("shop", "Release", map[string]string{"compose.yaml": first})
	fl.CLI(1, "stack", "follow", "--safe-policy=false", "--git", fl.Url+"shop", "--ca", fl.CaFile,
		"--secret", "shop_git",
		"--profile", "always", "shop")
	fl.WaitPrints(1, "stack following shop", "commits neither update nor remove", "shop_proxy")

	fl.Commit("shop", "Turn extra off", map[string]string{"compose.yaml": fmt.Sprintf(compose, "never")})
	fl.CLI(1, "stack", "sync", "shop")
	if got := fl.CLI(1, "service", "ls"); !strings.Contains(got, "shop_proxy") || strings.Contains(got, "shop_extra") {
		t.Errorf("got these services, want shop_proxy and not shop_extra:\n%s", got)
	}
}

// TestFollowAMonorepo has a submodule that the stack reads, and another and a file in LFS that it does not.
func TestFollowAMonorepo(t *testing.T) {
	const pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 1\n"
	fl := newFollowLab(t, 1)
	fl.CLI(1, "secret", "create", "for-all", fl.WriteFile("token", e2e.GitToken))
	theme, err := fl.Server.Commit("theme", "Begin", map[string]string{"style": "blue"})
	fl.Check(err)

	fl.Commit("all", "Begin", map[string]string{
		"docs/logo.psd": pointer,
		"Dockerfile":    "FROM busybox\nCOPY theme web /\nARG SHOAL_COMMIT\nENV BUILT=$SHOAL_COMMIT\n",
		"web/page":      "hello",
		"compose.yaml": `services:
  web:
    build: {context: ., args: [SHOAL_COMMIT]}
    environment: [SHOAL_COMMIT]
    command: sh -c 'echo $$(cat /style) $$BUILT $$SHOAL_COMMIT; sleep 600'
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 1s}}
`,
	})
	_, err = fl.Server.AddSubmodule("all", "docs/theme", "https://other.test/theme", theme)
	fl.Check(err)
	id, err := fl.Server.AddSubmodule("all", "theme", "../theme", theme)
	fl.Check(err)

	url := strings.Replace(fl.Url, "//", "//acme@", 1) + "all"
	follow := []string{"stack", "follow", "--safe-policy=false", "-d", "--git", url, "--ca", fl.CaFile,
		"--secret", "for-all", "shop"}
	fl.CLI(1, follow...)
	fl.WaitPrints(1, "stack following shop", "State: failed", "--allow submodules")

	follow = append(follow, "--allow", "submodules")
	fl.CLI(1, follow...)
	fl.WaitPrints(1, "stack following shop", "State: deployed")
	fl.WaitPrints(1, "service logs shop_web", "blue "+id+" "+id)

	fl.Commit("all", "Add a film", map[string]string{"web/film": pointer})
	fl.CLI(1, follow...)
	fl.WaitPrints(1, "stack following shop", "State: failed", "web/film is in Git LFS")
}
