package play

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/compat/twin/history"
)

// oneOffRole is the argument by which the program knows that it runs in a one-off container.
const oneOffRole = "once"

// spellCommand returns the command line that the user types for a step, or "" if the step is no command.
func (s *side) spellCommand(step history.Step) string {
	if step.Verb() == "prune" {
		var commands []string
		for _, host := range s.listLiveHosts() {
			docker := s.dockerOn(host.N)
			commands = append(commands, docker+" system prune --all --force", docker+" volume prune --all --force")
		}
		return strings.Join(commands, " && ")
	}

	if s.state.IsSwarm {
		return s.spellSwarmCommand(step)
	}
	return s.spellComposeCommand(step)
}

func (s *side) spellComposeCommand(step history.Step) string {
	compose := []string{"shoal", "compose"}
	if s.isDocker {
		compose[0] = "docker"
	}
	if s.keptName != "" && s.state.Current == s.state.Projects[0] {
		compose = append(compose, "-p", s.keptName)
	}

	var words []string
	switch step.Verb() {
	case "up":
		words = slices.Concat([]string{"up", "--detach", "--build"}, step.Args())
	case "run":
		words = []string{"run", "--rm", "-T", step[1], programPath, oneOffRole}
	case "down", "build", "pull", "restart", "stop", "start":
		words = step
	default:
		return ""
	}
	return strings.Join(slices.Concat(compose, words), " ")
}

// spellSwarmCommand returns a command of Docker's client, on both sides. No command waits, because Docker's would never
// return while a task has no node.
func (s *side) spellSwarmCommand(step history.Step) string {
	stack, args := path.Base(s.state.Current.Folder), step.Args()
	onNode := func() string {
		n, _ := strconv.Atoi(args[0])
		return s.dockerOn(n)
	}

	switch step.Verb() {
	case "up":
		return "docker stack deploy --detach=true --compose-file " + history.ComposeFile + " " + stack
	case "down":
		return "docker stack rm " + stack
	case "list":
		return "docker service ls"
	case "scale":
		return fmt.Sprintf("docker service scale --detach %s_%s=%s", stack, args[0], args[1])
	case "force":
		return fmt.Sprintf("docker service update --detach --force %s_%s", stack, args[0])
	case "rollback":
		return fmt.Sprintf("docker service rollback --detach %s_%s", stack, args[0])
	case "drain":
		return "docker node update --availability drain node" + args[0]
	case "activate":
		return "docker node update --availability active node" + args[0]
	case "new-volume":
		return fmt.Sprintf("%s volume create %s_%s", onNode(), stack, args[1])
	case "wipe-volume":
		return fmt.Sprintf("%s volume rm --force %s_%s", onNode(), stack, args[1])
	case "fill-volume":
		// It is a container's write, so no difference can excuse its loss.
		mark := history.NewMark("restore", s.state.Now())
		return fmt.Sprintf("%s run --rm --volume %s_%s:/data busybox sh -c 'echo %s >>/data/restored'", onNode(), stack,
			args[1], mark)
	}
	return ""
}
