package doctor

import "context"

// trialDockerfile needs no registry.
const trialDockerfile = `FROM scratch
COPY ` + trialProgram + ` /
RUN ["` + trialProgram + `", "--idle", "0"]
`

// TryBuild builds an image with a RUN step, and removes it again. It only warns, since a host may build nothing. Like
// [Host.TryContainer], it ignores the cancellation of ctx.
func TryBuild(ctx context.Context, t ContainerTrial) []Finding {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ContainerTrialTimeout)
	defer cancel()

	files := map[string][]byte{"Dockerfile": []byte(trialDockerfile), trialProgram[1:]: t.Init}
	buildErr := t.upload(ctx, "POST /build?nocache=1&q=1&t="+t.Name, files)
	cleanupErr := t.cleanUp(ctx)

	switch {
	case buildErr != nil:
		return finding(CheckBuilder, Warning, "journalctl -u shoal", "a test build fails: %s", buildErr)
	case cleanupErr != nil:
		return finding(CheckBuilder, Warning, "shoal rmi "+t.Name, "cleaning up: %s", cleanupErr)
	}
	return okFinding(CheckBuilder, "built an image with a RUN step")
}
