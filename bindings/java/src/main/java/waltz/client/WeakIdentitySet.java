package waltz.client;

import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.lang.ref.WeakReference;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** A thread-safe set that compares its members by identity, and does not keep them from being garbage collected. */
final class WeakIdentitySet {
    private final Set<Member> members = ConcurrentHashMap.newKeySet();
    private final ReferenceQueue<Object> collected = new ReferenceQueue<>();

    void add(Object object) {
        for (Reference<?> stale = collected.poll(); stale != null; stale = collected.poll()) {
            members.remove(stale);
        }
        members.add(new Member(object, collected));
    }

    boolean contains(Object object) {
        try {
            return members.contains(new Member(object, null));
        } finally {
            Reference.reachabilityFence(object);
        }
    }

    private static final class Member extends WeakReference<Object> {
        private final int hash;

        Member(Object object, ReferenceQueue<Object> queue) {
            super(object, queue);
            hash = System.identityHashCode(object);
        }

        @Override
        public boolean equals(Object other) {
            Object object = get();
            return this == other || object != null && other instanceof Member member && member.refersTo(object);
        }

        @Override
        public int hashCode() {
            return hash;
        }
    }
}
