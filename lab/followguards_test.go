package lab_test

import (
	"fmt"
	"strings"
	"testing"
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
	fl.createSecret("shop", "shop_git", gitToken)
	file := fl.writeFile("compose.yaml", fmt.Sprintf(compose, "hunter2"))
	fl.shoal(1, "stack", "deploy", "--wait", "-c", file, "shop")
	fl.commit("shop", "Release", map[string]string{
		"compose.yaml": fmt.Sprintf(compose, "$PASSWORD"),
		"Dockerfile":   "FROM hello:2\n",
	})

	for _, c := range []struct{ flags, state, says string }{
		{"", "failed", "not this commit's code"},
		{"--allow unbuilt", "failed", "--allow empty-values"},
		{"--build --allow empty-values", "deployed", "Warning: shop_web loses the value of PW"},
	} {
		follow := []string{"stack", "follow", "--safe-policy=false", "-d", "--git", fl.url + "shop", "--ca",
			fl.caFile, "--secret", "shop_git"}
		fl.shoal(1, append(follow, strings.Fields(c.flags+" shop")...)...)
		fl.waitPrints(1, "stack following shop", "State: "+c.state, c.says, "PASSWORD is not set")
	}
	fl.waitPrints(1, "service ls", "swarm.alt/shop/web")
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
	fl.createSecret("shop", "shop_git", gitToken)
	first := fmt.Sprintf(compose, "always")
	fl.shoal(1, "deploy", "-p", "shop", "-f", fl.writeFile("compose.yaml", first), "--profile", "prod")

	fl.commit("shop", "Release", map[string]string{"compose.yaml": first})
	fl.shoal(1, "stack", "follow", "--safe-policy=false", "--git", fl.url+"shop", "--ca", fl.caFile,
		"--secret", "shop_git",
		"--profile", "always", "shop")
	fl.waitPrints(1, "stack following shop", "commits neither update nor remove", "shop_proxy")

	fl.commit("shop", "Turn extra off", map[string]string{"compose.yaml": fmt.Sprintf(compose, "never")})
	fl.shoal(1, "stack", "sync", "shop")
	if got := fl.shoal(1, "service", "ls"); !strings.Contains(got, "shop_proxy") || strings.Contains(got, "shop_extra") {
		t.Errorf("got these services, want shop_proxy and not shop_extra:\n%s", got)
	}
}

// TestFollowAMonorepo has a submodule that the stack reads, and another and a file in LFS that it does not.
func TestFollowAMonorepo(t *testing.T) {
	const pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 1\n"
	fl := newFollowLab(t, 1)
	fl.shoal(1, "secret", "create", "for-all", fl.writeFile("token", gitToken))
	theme, err := fl.server.Commit("theme", "Begin", map[string]string{"style": "blue"})
	fl.check(err)

	fl.commit("all", "Begin", map[string]string{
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
	_, err = fl.server.AddSubmodule("all", "docs/theme", "https://other.test/theme", theme)
	fl.check(err)
	id, err := fl.server.AddSubmodule("all", "theme", "../theme", theme)
	fl.check(err)

	url := strings.Replace(fl.url, "//", "//acme@", 1) + "all"
	follow := []string{"stack", "follow", "--safe-policy=false", "-d", "--git", url, "--ca", fl.caFile,
		"--secret", "for-all", "shop"}
	fl.shoal(1, follow...)
	fl.waitPrints(1, "stack following shop", "State: failed", "--allow submodules")

	follow = append(follow, "--allow", "submodules")
	fl.shoal(1, follow...)
	fl.waitPrints(1, "stack following shop", "State: deployed")
	fl.waitPrints(1, "service logs shop_web", "blue "+id+" "+id)

	fl.commit("all", "Add a film", map[string]string{"web/film": pointer})
	fl.shoal(1, follow...)
	fl.waitPrints(1, "stack following shop", "State: failed", "web/film is in Git LFS")
}
