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
		follow := []string{"stack", "follow", "-d", "--git", fl.url + "shop", "--ca", fl.caFile, "--secret", "shop_git"}
		fl.shoal(1, append(follow, strings.Fields(c.flags+" shop")...)...)
		fl.waitPrints(1, "stack following shop", "State: "+c.state, c.says, "PASSWORD is not set")
	}
	fl.waitPrints(1, "service ls", "swarm.alt/shop/web")
}
