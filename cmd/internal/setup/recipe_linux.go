package setup

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"shoal.dev/shoal/internal/lib/release/recipe"
)

// zstdMagic begins an archive, and neither kind of package.
var zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}

// receivePackage writes the package to its file. A client that has none sends the archive, from which it is made.
func (in *installation) receivePackage(file io.Reader) error {
	content := bufio.NewReader(file)
	if magic, _ := content.Peek(len(zstdMagic)); !bytes.Equal(magic, zstdMagic) {
		return createFile(in.packageFile(), 0o644, io.LimitReader(content, maxReleaseSize))
	}

	if err := unpackArchive(content, in.incoming); err != nil {
		return err
	}

	f, err := os.Create(in.packageFile())
	if err != nil {
		return err
	}

	if err := errors.Join(recipe.Assemble(f, os.DirFS(in.incoming), in.format()), f.Close()); err != nil {
		return fmt.Errorf("making the .%s from the archive: %w\nuse --from with a directory that has the .%[1]s",
			in.format(), err)
	}

	return nil
}
