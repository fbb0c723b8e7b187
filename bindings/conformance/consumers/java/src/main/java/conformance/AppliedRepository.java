package conformance;

import org.springframework.data.jpa.repository.JpaRepository;

/** Spring Data implements this. */
interface AppliedRepository extends JpaRepository<Applied, Long> {
    long countByPartitionId(int partitionId);
}
