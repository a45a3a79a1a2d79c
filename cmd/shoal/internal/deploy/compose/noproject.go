package compose

import (
	"fmt"
	"os"
	"regexp"
)

// exposeInstruction matches the first port of a Dockerfile's EXPOSE.
var exposeInstruction = regexp.MustCompile(`(?im)^\s*EXPOSE\s+(\d{1,5})\b`)

const minimalComposeFile = `this folder has a Dockerfile, but no compose.yaml. Create one like this:

services:
  web:
    build: .
    init: true
    ports:
      - "8080:%[1]s"

Port 8080 of each node then leads to port %[1]s in the container. Change %[1]s if
your program listens on another port, and run 'shoal deploy'.`

// loneDockerfileError is [ErrNoProject] for a folder with a Dockerfile.
type loneDockerfileError struct{ port string }

func (e loneDockerfileError) Error() string { return fmt.Sprintf(minimalComposeFile, e.port) }
func (loneDockerfileError) Unwrap() error   { return ErrNoProject }

// explainNoProject returns [ErrNoProject], with a Compose file to copy if the current folder has a Dockerfile.
func explainNoProject() error {
	// A Git checkout may hold a link to any file or device.
	if info, err := os.Lstat("Dockerfile"); err != nil || !info.Mode().IsRegular() {
		return ErrNoProject
	}

	port := "80"
	dockerfile, _ := os.ReadFile("Dockerfile") // the example is of use without the port
	if found := exposeInstruction.FindAllSubmatch(dockerfile, -1); found != nil {
		port = string(found[len(found)-1][1]) // the last stage is the one that runs
	}
	return loneDockerfileError{port}
}
