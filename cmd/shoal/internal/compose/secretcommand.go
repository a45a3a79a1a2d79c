package compose

import (
	"maps"
	"slices"
)

// SecretCommand is the `x-command` of a secret.
type SecretCommand struct {
	Secret   string // as in the file, without the stack's name
	Command  any    // a text or a list, with the values of its variables
	Dir      string // the project folder of the file that has it; relative in a bundle
	Position Position
}

// takeSecretCommands adds the commands of a file's secrets to a.commands.
func (a *adapter) takeSecretCommands(f map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(mappingAt(f, "secrets"))) {
		command := mappingAt(f, "secrets", name)["x-command"]
		if command == nil {
			continue
		}

		at := a.positionOf("secrets", name, "x-command")
		a.commands = append(a.commands, SecretCommand{name, command, a.projectDirOf(at), at})
	}
}

// SecretCommands returns the commands of the stack's secrets, by secret name.
func (s *Stack) SecretCommands() []SecretCommand { return s.adapter.commands }
