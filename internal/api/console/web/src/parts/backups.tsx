// The buttons that back up and restore a volume.

import { get, useLoaded } from "../api";
import { bytes, dateTime, type Maybe } from "../format";
import type { VolumeBackups, VolumeRow } from "../wire";
import { ErrorNotice, Notice } from "./basics";
import { Dialog, DialogButton } from "./dialog";
import { Choice, FormDialog } from "./form";
import { perform } from "./perform";

function RestoreDialog({ ID, Name, Home, Epoch, Backup }: VolumeRow) {
  const title = "Restore " + Name;
  const { data, error } = useLoaded(() => get<VolumeBackups>("backups/" + ID));
  if (!data?.Backups?.length) {
    return (
      <Dialog title={title}>
        <ErrorNotice error={error} />
        {!error && (
          <p role="status">
            {data ? `${Backup.Place} has no complete backup of this volume.` : "Reading the backup repository…"}
          </p>
        )}
      </Dialog>
    );
  }

  const options = Object.fromEntries(data.Backups.map((b) => [b.ID, `${dateTime(b.At)} (${bytes(b.Size)})`]));
  return (
    <FormDialog
      title={title}
      verb="Restore"
      danger
      onSubmit={(values) => perform("restore-volume", { Target: ID, ...values })}
    >
      <Choice label="Backup" name="Backup" options={options} />
      <Notice tone="warning">
        The tasks that use this volume restart with the backup's data. {Home} keeps the current data as{" "}
        <code>{`${Name}@${Epoch}`}</code> until you remove it.
      </Notice>
    </FormDialog>
  );
}

export function BackupButtons({ volume, can }: { volume: VolumeRow; can: Maybe<string[]> }) {
  const { ID, Name, Backup, Moving, Lost } = volume;
  if (!Backup.Place || Moving || Lost) return null;

  const title = "Back up " + Name;
  return (
    <div class="controls">
      {can?.includes("back-up-volume") && !Backup.Paused && (
        <DialogButton text="Back up" label={title}>
          <FormDialog title={title} verb="Back up" onSubmit={() => perform("back-up-volume", { Target: ID })}>
            <p>Shoal backs up this volume to the repository {Backup.Place} now. The table shows the result.</p>
          </FormDialog>
        </DialogButton>
      )}
      {can?.includes("restore-volume") && (
        <DialogButton text="Restore" label={"Restore " + Name}>
          <RestoreDialog {...volume} />
        </DialogButton>
      )}
    </div>
  );
}
