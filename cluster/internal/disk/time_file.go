package disk

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"

	"github.com/pemba-authz/pemba/store"
)

// timeFile is the file in which a node saves its time watermark. The log is not enough, because an idle
// cluster writes no commands. If such a cluster restarted with slow clocks, everything that had expired since
// the last command would become valid again.
//
// The file holds the reset count, the time, and a CRC-32C of these two fields, all little-endian. It is not
// synced, and it is ignored if it is missing or corrupt.
const timeFile = "time"

// Field offsets and total size of timeFile.
const (
	timeFileTimeAt = 4
	timeFileSumAt  = 12
	timeFileBytes  = 16
)

// SaveWatermark writes w to timeFile. It overwrites the file in place, so that the file is never empty.
func (d *Disk) SaveWatermark(w store.Watermark) error {
	if d.dir == nil {
		return nil
	}
	b := binary.LittleEndian.AppendUint32(nil, w.Resets)
	b = binary.LittleEndian.AppendUint64(b, uint64(w.Time))
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	f, err := os.OpenFile(d.dir.file(timeFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

// SavedWatermark returns the watermark in timeFile. It returns the zero value if there is no intact file.
func (d *Disk) SavedWatermark() store.Watermark {
	if d.dir == nil {
		return store.Watermark{}
	}
	b, err := os.ReadFile(d.dir.file(timeFile))
	if err != nil || len(b) != timeFileBytes || binary.LittleEndian.Uint32(b[timeFileSumAt:]) != crc32.Checksum(b[:timeFileSumAt], castagnoli) {
		return store.Watermark{}
	}
	return store.Watermark{Resets: binary.LittleEndian.Uint32(b), Time: int64(binary.LittleEndian.Uint64(b[timeFileTimeAt:]))}
}
