package main

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/test/sim/swarm"
)

// unwalkedCommands has the commands that change something and that the walk leaves out, by the reason. Each is named,
// so that no new command of a group is excused along with the others.
var unwalkedCommands = map[string]string{
	"it changes only the client's own files": `context create, context export, context import, context rm,
		context update, context use, context login, context logout, context token, manifest annotate, manifest create,
		manifest rm, login, logout`,
	"it only reads, from one host or from a registry": `container attach, container diff, container export,
		container inspect, container ls, container port, container stats, container top, container wait, attach, diff,
		export, history, images, port, save, wait, image history, image inspect, image ls, image save,
		context inspect, context ls, context show, manifest inspect, checkpoint ls, plugin inspect, plugin ls`,
	"Shoal answers that it does not support it": `checkpoint create, checkpoint rm, plugin create, plugin disable,
		plugin enable, plugin install, plugin push, plugin rm, plugin set, plugin upgrade`,
	"it is another name of a command that is walked":                      `container restart`,
	"scenarios and random histories have it, with the feature swarm-file": `stack deploy`,
	"it concerns a plain container, or an image on one host": `container commit, container create, container rename,
		container run, container start, container update, commit, create, rename, run, start, update, build,
		builder build, builder prune, compose build, image build, image import, image load, image pull, image push,
		image tag, import, load, pull, push, tag, manifest push, network connect, network disconnect`,
	"it needs a real program in the container": `container exec, container cp, container pause, container unpause,
		container logs, compose exec, compose cp, compose run, exec, cp, pause, unpause, logs, debug, port-forward`,
	"it needs the files of a real volume, so the lab runs it": `files ignore, files pull, files push`,
	"it needs real machines, so the lab runs it": `up, upgrade, takeover, setup, uninstall, cloud create,
		cloud key add, cloud key rm,
		cloud replace, cloud rm, cloud scale, swarm import, swarm restore, swarm finish-upgrade, backup prune,
		system dial-stdio, stack follow-child`,
	"the simulations of the swarm's faults have it": `swarm init, swarm join, swarm leave, swarm ca, swarm update,
		node promote, node readmit, volume adopt, service create, service rebalance`,
	"it concerns the swarm's keys and state, and no stack": `swarm join-token, swarm unlock, swarm unlock-key,
		swarm rotate-keys, swarm backup`,
	"a scenario of testdata/histories has it, since it needs a state of its own": `node demote, node rm,
		volume forget, volume recover, stack restrictions, stack sync`,
	"the property test of exposure has it":                                `unlock`,
	"the table of operators' inputs has it, since it needs a fingerprint": `env accept`,
	"it sets up the swarm before a history": `edge enable, backup create, secret create, volume create, console serve,
		token create`,
	"it changes no stack, no data and no address of a site": `alert receiver create, alert receiver rm,
		alert receiver update, alert rule create, alert rule rm, alert rule update, alert silence create,
		alert silence rm, alert test, config create, console 2fa optional, console 2fa require, console 2fa reset,
		console grant, console logout, console user create, console user reset, console user rm, network create,
		registry login, registry logout, token rm`,
	"the simulation has no DNS zone and no certificates": `dns add, dns reclaim, dns rm, edge cert add, edge cert rm`,
	"it could be walked, and is not yet": `backup rm, backup update, compose kill, compose rm, config rm,
		config rotate, console stop, container kill, container rm, container stop, edge disable, env import, image rm,
		kill, network rm, policy apply, policy rm, policy set, rm, rmi, secret rm, service promote, service rm, stop,
		volume rm, volume update`,
}

func TestEveryCommandThatChangesSomethingIsWalked(t *testing.T) {
	prepareEnvironment()
	dc, err := command.NewDockerCli(command.WithCombinedStreams(&bytes.Buffer{}))
	if err != nil {
		t.Fatal(err)
	}

	root, _, _ := newRoot(dc)
	leaves, isWalked := listLeaves(root, map[string]*cobra.Command{}), map[string]bool{}
	for _, args := range swarm.ListWalkedCommands() {
		cmd, _, err := root.Find(args)
		if err != nil || cmd.HasSubCommands() {
			t.Fatalf("the walk runs %q, which is no command: %v", args, err)
		}
		isWalked[strings.TrimPrefix(cmd.CommandPath(), "shoal ")] = true
	}

	excused := strings.Join(slices.Collect(maps.Values(unwalkedCommands)), ",")
	for path := range leaves {
		if !isWalked[path] && !listHas(readOnlyCommands+","+excused, path) {
			t.Errorf("%q is not walked: add it to test/sim/swarm/stackwalk.txt, or to unwalkedCommands", path)
		}
	}

	for name := range strings.SplitSeq(excused, ",") {
		if path := strings.TrimSpace(name); leaves[path] == nil || isWalked[path] {
			t.Errorf("%q is walked, or is no command: take it from unwalkedCommands", path)
		}
	}
}
