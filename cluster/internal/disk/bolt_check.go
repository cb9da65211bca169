package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"slices"
	"sync"
)

// boltFile is a bbolt file that checkBolt is verifying. bbolt trusts its file, so corruption causes panics or
// memory faults, sometimes in goroutines where they cannot be recovered. checkBolt therefore reads the file
// before bbolt does, and returns an error instead.
//
// The file consists of pages of equal size, in the machine's byte order (see
// go.etcd.io/bbolt/internal/common). Pages 0 and 1 are meta pages, which bbolt writes alternately. The newer
// meta page names the root page and the first unused page. Branch and leaf pages contain elements followed by
// keys and values, which may continue on overflow pages. The fields are at these byte offsets:
//
//	page header     0 page ID, 8 flags, 10 element count, 12 overflow page count
//	meta            0 magic, 4 version, 8 page size, 16 root page, 40 first unused page,
//	                48 transaction ID, 56 checksum
//	branch element  0 key offset, 4 key length, 8 child page
//	leaf element    0 flags, 4 key offset, 8 key length, 12 value length
type boltFile struct {
	f        *os.File
	size     int64
	pageSize int64
	unused   uint64          // the first page that has never been used
	seen     map[uint64]bool // pages that the tree has referred to
	buckets  []string        // names of the buckets found so far, in order
	// tail holds copies of the pages that a concurrent append could overwrite, keyed by page ID. The check
	// uses these copies instead of reading the pages from the file.
	tail map[uint64][]byte
	// isCopyingTail is true while b.tail is being filled. In this mode, b.walk follows only the last element
	// of each branch.
	isCopyingTail bool
}

const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2
	// These are sizes in bytes.
	boltHeader     = 16
	boltElement    = 16
	boltBucketHead = 16
	// These are the flags of a page.
	boltBranch = 0x01
	boltLeaf   = 0x02
	boltMeta   = 0x04
	// boltSubBucket is the flag of a leaf element whose value is a bucket.
	boltSubBucket = 0x01
)

var nativeEndian = binary.NativeEndian

// checkBolt verifies the tree of a bbolt file. A missing or empty file is
// valid.
func checkBolt(path string) error { return checkBoltBesideAppends(path, new(sync.Mutex)) }

// checkBoltInUse is like checkBolt, for a file that bbolt is writing to. Holding the given lock must block
// all writes to the file. The lock is held only briefly, unless the file is corrupt or entries are being
// deleted.
func checkBoltInUse(path string, writes sync.Locker) error {
	if checkBoltBesideAppends(path, writes) == nil {
		return nil
	}
	writes.Lock()
	defer writes.Unlock()
	return checkBolt(path)
}

// checkBoltBesideAppends verifies a bbolt file while entries are being appended to it. It holds the lock only
// while it copies the few pages that an append could overwrite. A concurrent deletion can overwrite other
// pages, which may cause a spurious error.
func checkBoltBesideAppends(path string, writes sync.Locker) error {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()

	b := &boltFile{f: f, tail: map[uint64][]byte{}}
	writes.Lock()
	root, err := b.copyTail()
	writes.Unlock()
	if err != nil || b.size == 0 {
		return err
	}

	if err := b.walkTree(root); err != nil {
		return err
	}

	// Check that no bucket is missing. raft-boltdb creates both buckets together, and would silently recreate
	// a lost bucket.
	if len(b.buckets) > 0 && !slices.Equal(b.buckets, []string{"conf", "logs"}) {
		return fmt.Errorf("its buckets are %q", b.buckets)
	}
	return nil
}

// copyTail sets b.size and fills b.tail. It returns the root page, or 0 if the file is empty.
func (b *boltFile) copyTail() (root uint64, err error) {
	info, err := b.f.Stat()
	if err != nil || info.Size() == 0 {
		return 0, err
	}
	b.size = info.Size()
	root, err = b.readMeta()
	if err != nil {
		return 0, err
	}
	b.isCopyingTail = true
	err = b.walkTree(root)
	b.isCopyingTail = false
	return root, err
}

// walkTree checks the tree with the given root page.
func (b *boltFile) walkTree(root uint64) error {
	b.seen = map[uint64]bool{0: true, 1: true}
	b.buckets = nil
	return b.walk(root, new(keyOrder))
}

// readMeta returns the root page recorded in the newer of the two meta pages.
//
// Both meta pages must be valid. Falling back to the only valid page could silently undo the last
// acknowledged write, because the invalid page may be the newer one. A power loss cannot cause an invalid
// meta page: its 80 bytes fit in one disk sector.
func (b *boltFile) readMeta() (root uint64, err error) {
	b.pageSize = b.findPageSize()
	if b.pageSize == 0 {
		return 0, errors.New("no valid meta page")
	}
	var newest uint64
	for id := range int64(2) {
		m, ok := b.metaAt(id, b.pageSize)
		if !ok {
			return 0, fmt.Errorf("meta page %d is corrupt; it may be the only one that contains the last write", id)
		}
		if txid := nativeEndian.Uint64(m[48:]); id == 0 || txid > newest {
			newest = txid
			root = nativeEndian.Uint64(m[16:])
			b.unused = nativeEndian.Uint64(m[40:])
		}
	}
	return root, nil
}

// findPageSize returns the page size according to a valid meta page, or 0 if there is none.
func (b *boltFile) findPageSize() int64 {
	// Try the powers of two from 512 bytes to 64 KiB.
	for size := int64(512); size <= 64<<10; size <<= 1 {
		for id := range int64(2) {
			if _, ok := b.metaAt(id, size); ok {
				return size
			}
		}
	}
	return 0
}

// metaAt returns the content of meta page 0 or 1, assuming the given page size. It also reports whether the
// page is valid under that assumption.
func (b *boltFile) metaAt(id, pageSize int64) ([]byte, bool) {
	const metaSize = 64
	page := make([]byte, boltHeader+metaSize)
	_, err := b.f.ReadAt(page, id*pageSize)
	m := page[boltHeader:]
	hasValidHeader := nativeEndian.Uint64(page) == uint64(id) && nativeEndian.Uint16(page[8:]) == boltMeta
	return m, err == nil && hasValidHeader && validMeta(m) && int64(nativeEndian.Uint32(m[8:])) == pageSize
}

// validMeta reports whether the meta page content m has the right magic number, version and checksum.
func validMeta(m []byte) bool {
	h := fnv.New64a()
	h.Write(m[:56])
	return nativeEndian.Uint32(m) == boltMagic && nativeEndian.Uint32(m[4:]) == boltVersion && nativeEndian.Uint64(m[56:]) == h.Sum64()
}

// keyOrder checks that the keys of a bucket are in ascending order.
type keyOrder struct {
	last       []byte // the most recent leaf key, or nil before the first one
	lowerBound []byte // lower bound for all remaining keys, from the branch pages above
}

// checkNext returns an error if key is out of order.
func (o *keyOrder) checkNext(key []byte) error {
	if len(key) == 0 {
		return errors.New("a key is empty")
	}
	if (o.last != nil && bytes.Compare(key, o.last) <= 0) || bytes.Compare(key, o.lowerBound) < 0 {
		return errors.New("keys are out of order")
	}
	return nil
}

// walk checks the subtree rooted at the given page.
func (b *boltFile) walk(id uint64, order *keyOrder) error {
	page, err := b.read(id)
	if err != nil {
		return err
	}
	if b.isCopyingTail {
		b.tail[id] = page
	}
	if err := b.checkElements(page, order); err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	return nil
}

// read returns the given page, including its overflow pages.
func (b *boltFile) read(id uint64) ([]byte, error) {
	if id >= b.unused || id >= uint64(b.size/b.pageSize) {
		return nil, fmt.Errorf("page %d is out of bounds", id)
	}

	head, err := b.bytesAt(id, boltHeader)
	if err != nil {
		return nil, fmt.Errorf("page %d: %w", id, err)
	}
	pages := uint64(nativeEndian.Uint32(head[12:])) + 1
	if nativeEndian.Uint64(head) != id || id+pages > b.unused || int64(id+pages)*b.pageSize > b.size {
		return nil, fmt.Errorf("page %d has a bad header", id)
	}

	for p := id; p < id+pages; p++ {
		if b.seen[p] {
			return nil, fmt.Errorf("page %d is referred to twice", p)
		}
		b.seen[p] = true
	}
	return b.bytesAt(id, int64(pages)*b.pageSize)
}

// bytesAt returns the first n bytes of the given page.
func (b *boltFile) bytesAt(id uint64, n int64) ([]byte, error) {
	if page, ok := b.tail[id]; ok {
		return page[:n], nil
	}
	data := make([]byte, n)
	_, err := b.f.ReadAt(data, int64(id)*b.pageSize)
	return data, err
}

// checkElements checks all elements of a branch or leaf page, and the subtrees below them.
func (b *boltFile) checkElements(page []byte, order *keyOrder) error {
	flags := nativeEndian.Uint16(page[8:])
	count := int(nativeEndian.Uint16(page[10:]))
	if flags != boltBranch && flags != boltLeaf {
		return fmt.Errorf("unexpected page type %#x", flags)
	}
	if boltHeader+count*boltElement > len(page) {
		return errors.New("too many elements")
	}
	if flags == boltBranch && count == 0 {
		return errors.New("a branch without elements")
	}
	if !countFits(page, flags, count) {
		return errors.New("the number of elements is not what was written")
	}

	first := 0
	if flags == boltBranch && b.isCopyingTail {
		first = count - 1
	}
	for i := first; i < count; i++ {
		offset := boltHeader + i*boltElement
		var err error
		if flags == boltBranch {
			err = b.checkBranchElement(page, offset, order)
		} else {
			err = b.checkLeafElement(page, offset, order)
		}
		if err != nil {
			return fmt.Errorf("element %d: %w", i, err)
		}
	}
	return nil
}

// countFits reports whether the element count of a page is consistent with its layout: bbolt puts the first
// key right after the last element. Without this check, a page whose count is too small would look valid.
func countFits(page []byte, flags uint16, count int) bool {
	if count == 0 {
		end := min(boltHeader+boltElement, len(page))
		return !slices.ContainsFunc(page[boltHeader:end], func(c byte) bool { return c != 0 })
	}
	pos := page[boltHeader:]
	if flags == boltLeaf {
		pos = pos[4:]
	}
	return nativeEndian.Uint32(pos) == uint32(count*boltElement)
}

// checkBranchElement checks the element at offset and the page that it refers to.
func (b *boltFile) checkBranchElement(page []byte, offset int, order *keyOrder) error {
	pos := uint64(nativeEndian.Uint32(page[offset:]))
	klen := uint64(nativeEndian.Uint32(page[offset+4:]))
	key, err := cut(page, uint64(offset)+pos, klen)
	if err != nil {
		return err
	}
	if err := order.checkNext(key); err != nil {
		return err
	}
	order.lowerBound = bytes.Clone(key)
	return b.walk(nativeEndian.Uint64(page[offset+8:]), order)
}

// checkLeafElement checks the element at offset and, if it is a bucket, its contents.
func (b *boltFile) checkLeafElement(page []byte, offset int, order *keyOrder) error {
	flags := nativeEndian.Uint32(page[offset:])
	pos := uint64(nativeEndian.Uint32(page[offset+4:]))
	klen := uint64(nativeEndian.Uint32(page[offset+8:]))
	vlen := uint64(nativeEndian.Uint32(page[offset+12:]))
	kv, err := cut(page, uint64(offset)+pos, klen+vlen)
	if err != nil {
		return err
	}

	key, value := kv[:klen], kv[klen:]
	if err := order.checkNext(key); err != nil {
		return err
	}
	order.last = append([]byte{}, key...)

	if flags&boltSubBucket == 0 {
		return nil
	}
	b.buckets = append(b.buckets, string(key))
	if len(value) < boltBucketHead {
		return errors.New("bucket without header")
	}
	if root := nativeEndian.Uint64(value); root != 0 {
		return b.walk(root, new(keyOrder))
	}

	// A small bucket is stored inline: a leaf page with its own header.
	if len(value) < boltBucketHead+boltHeader {
		return errors.New("inline bucket without page")
	}
	page = value[boltBucketHead:]
	if nativeEndian.Uint64(page) != 0 || nativeEndian.Uint16(page[8:]) != boltLeaf || nativeEndian.Uint32(page[12:]) != 0 {
		return errors.New("inline bucket with a bad header")
	}
	return b.checkElements(page, new(keyOrder))
}

// cut returns n bytes of page, starting at the given offset. It returns an error if the range is out of
// bounds.
func cut(page []byte, from, n uint64) ([]byte, error) {
	if from > uint64(len(page)) || n > uint64(len(page))-from {
		return nil, errors.New("it points beyond its page")
	}
	return page[from : from+n], nil
}
