package cluster

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"time"
)

// timeFile is the file in which a node notes the cluster's time. An idle cluster writes no commands, so
// without this file, a restart with clocks that are behind would revive what has expired since the last
// command. The file holds the version of the store.Clock, the time, and a CRC-32C of both, all little-endian.
// It is not synced, and a missing or damaged file is ignored.
const timeFile = "time"

// These are the offsets of the parts of timeFile, and its size.
const (
	timeFileTimeAt = 8
	timeFileSumAt  = 16
	timeFileBytes  = 20
)

// keepTimeFile runs until the node stops. It saves the time once per clockCheckInterval, and at the end.
func (n *Node) keepTimeFile() {
	tick := time.NewTicker(clockCheckInterval)
	defer tick.Stop()
	for isLast := false; !isLast; {
		select {
		case <-tick.C:
		case <-n.stop:
			isLast = true
		}
		now, setting := n.clock.read()
		if !setting.isKnown {
			continue
		}
		if err := n.disk.dir.saveTime(setting.version, now); err != nil {
			// A disk that cannot be written has its own alarms.
			n.log.Debug("save the cluster's time", "err", err)
		}
	}
}

// saveTime overwrites timeFile in place, so that it never becomes empty.
func (d *dataDir) saveTime(version uint64, now int64) error {
	b := binary.LittleEndian.AppendUint64(nil, version)
	b = binary.LittleEndian.AppendUint64(b, uint64(now))
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	f, err := os.OpenFile(d.file(timeFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

// savedTime returns the time in timeFile, in Unix nanoseconds. It returns 0 if d is nil, or unless the
// file is intact and has the given version.
func (d *dataDir) savedTime(version uint64) int64 {
	if d == nil {
		return 0
	}
	b, err := os.ReadFile(d.file(timeFile))
	if err != nil || len(b) != timeFileBytes || binary.LittleEndian.Uint64(b) != version {
		return 0
	}
	if binary.LittleEndian.Uint32(b[timeFileSumAt:]) != crc32.Checksum(b[:timeFileSumAt], castagnoli) {
		return 0
	}
	return int64(binary.LittleEndian.Uint64(b[timeFileTimeAt:]))
}
