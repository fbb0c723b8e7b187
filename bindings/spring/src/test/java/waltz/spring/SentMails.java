package waltz.spring;

import org.springframework.data.jpa.repository.JpaRepository;

interface SentMails extends JpaRepository<SentMail, Integer> {
}
