package carry

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/jsonmessage"

	"shoal.dev/shoal/cmd/internal/setup"
)

func (h *host) prepareHelper(ctx context.Context, _ none) (string, error) {
	found, err := h.docker.ImageInspect(ctx, helperName)
	if errdefs.IsNotFound(err) {
		if err := h.importHelperImage(ctx); err != nil {
			return "", err
		}

		found, err = h.docker.ImageInspect(ctx, helperName)
	}

	return found.ID, err
}

// writeProgram writes an archive that holds this program.
func writeProgram(w io.Writer) error {
	program, err := os.Open("/proc/self/exe")
	if err != nil {
		return err
	}
	defer program.Close()

	info, err := program.Stat()
	if err != nil {
		return err
	}

	archive := tar.NewWriter(w)
	if err := archive.WriteHeader(&tar.Header{Name: helperProgram[1:], Mode: 0o755, Size: info.Size()}); err != nil {
		return err
	}
	if _, err := io.Copy(archive, program); err != nil {
		return err
	}

	return archive.Close()
}

// importHelperImage puts the program into an image, since Docker's snap cannot bind a file of the host's /usr.
func (h *host) importHelperImage(ctx context.Context) error {
	reader, writer := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { writer.CloseWithError(writeProgram(writer)) })
	defer writing.Wait()
	defer reader.Close()

	source := client.ImageImportSource{Source: reader, SourceName: "-"}
	messages, err := h.docker.ImageImport(ctx, source, helperName, client.ImageImportOptions{})
	if err != nil {
		return err
	}
	defer messages.Close()

	return jsonmessage.DisplayStream(messages, io.Discard)
}

func (h *host) guardHelper(ctx context.Context, name string) (none, error) {
	<-ctx.Done()
	return none{}, setup.Poll(context.WithoutCancel(ctx), cleanupTimeout, func(ctx context.Context) error {
		return removeService(ctx, h.docker, name)
	})
}

// readSecrets reads through /proc, since `docker cp` sees only empty files.
func (h *host) readSecrets(ctx context.Context, req secretsRequest) (map[string][]byte, error) {
	found, err := h.docker.ContainerInspect(ctx, req.ContainerID, client.ContainerInspectOptions{})
	if err != nil {
		return nil, err
	}

	dir, err := os.OpenRoot(fmt.Sprintf("/proc/%d/root/run/secrets", found.Container.State.Pid))
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	data := map[string][]byte{}
	for _, id := range req.IDs {
		data[id], err = dir.ReadFile(id)
		if err != nil {
			return nil, err
		}
		if len(data[id]) == 0 { // Docker has no empty secret, so this is the file below the mount
			return nil, fmt.Errorf("the secret %s is not mounted", id)
		}
	}

	return data, nil
}
